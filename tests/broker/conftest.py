from support.nodes.bench import bench  # noqa: F401 (a fixture)
