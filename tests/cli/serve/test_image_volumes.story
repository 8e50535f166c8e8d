# Where a node in the container image keeps its records, by what is mounted.
>>> from support.stories.image import Image
>>> from walrusmq.kafka_images.settings import image as places
>>> image = Image(folder, patch)
>>> patch.setattr(places, "KAFKA_FOLDERS", tuple(f"{folder}/{each}" for each in ("apache/data", "bitnami/data", "logs/kraft", "kafka/data")))
>>> patch.setattr(places, "WURSTMEISTERS_FOLDER", f"{folder}/kafka/data")
>>> KINDS = {"bind": "/home {} rw - ext4", "named": "/volumes/a/_data {} rw - ext4", "unnamed": f"/volumes/{'0' * 64}/_data {{}} rw - ext4", "memory": "/ {} rw - tmpfs", "disk": "/ {} rw - ext4", "from_memory": "/part {} rw - tmpfs", "read_only": "/home {} ro,relatime - ext4"}
>>> def mount(**kinds): file("mounts", "".join(f"1 1 0:1 {KINDS[kind].format(folder / point)} x rw\n" for point, kind in kinds.items()))
>>> def show(variables=""):
...     settings = image.load(variables)
...     return [settings.data_dir, *(line for _, line in settings.notes if not line.startswith("Kafka's settings"))]

## A volume wins over scratch space, which wins over the container's own files
>>> for kind in KINDS: mount(data="unnamed", bitnami=kind); print(kind, *show())
| bind FOLDER/bitnami/data
| named FOLDER/bitnami/data
| unnamed FOLDER/bitnami/data
| memory FOLDER/bitnami/data
| disk FOLDER/bitnami/data
| from_memory FOLDER/bitnami/data
| read_only FOLDER/data
>>> for kind in KINDS: mount(data="named", bitnami=kind); print(kind, *show())
| bind FOLDER/bitnami/data
| named FOLDER/bitnami/data
| unnamed FOLDER/data
| memory FOLDER/data
| disk FOLDER/bitnami/data
| from_memory FOLDER/bitnami/data
| read_only FOLDER/data
>>> mount(data="unnamed"); show(f"LOG_DIRS={folder}/own")
| FOLDER/data
| log.dirs names FOLDER/own, which is on no volume: the data is in the volume FOLDER/data
>>> mount(data="unnamed", own="unnamed"); show(f"LOG_DIR={folder}/own")
| FOLDER/own
>>> mount(data="unnamed", **{r"my\040records": "bind"}); show(f"LOG_DIRS='{folder}/my records/inner'")
| FOLDER/my records/inner
>>> mount(data="unnamed", other="named"); show()
| FOLDER/data
| the records in FOLDER/data are lost with this container: if the volume at FOLDER/other is meant for them, mount it at FOLDER/data
>>> mount(data="unnamed", other="bind"); show()
| FOLDER/data
>>> mount(data="bind", other="named"); show()
| FOLDER/data

## A folder around one of the image's stands for that one, unless it has records
>>> mount(bitnami="bind", logs="bind")
>>> show(f"LOG_DIRS={folder}/bitnami"), show(f"LOG_DIRS={folder}/logs")
| (['FOLDER/bitnami/data'], ['FOLDER/logs'])
>>> file("logs/kraft/.keep", ""); show(f"LOG_DIRS={folder}/logs")
| FOLDER/logs/kraft
>>> file("bitnami/node.json", "{}"); show(f"LOG_DIRS={folder}/bitnami")
| FOLDER/bitnami

## Records stay where they are, unless they would be lost beside a volume
>>> file("data/node.json", "{}")
>>> mount(data="named", apache="named"); show()
| FOLDER/data
| the data stays in FOLDER/data, where it is already: to use FOLDER/apache/data, move it there
>>> mount(data="bind", apache="named"); show()
| raises SettingError: the records are in FOLDER/data, but the volume for them is at FOLDER/apache/data. Don't remove this container yet. Move them with `docker cp CONTAINER:FOLDER/data/. - > records.tar && docker run --rm -i -u 0 --volumes-from CONTAINER -w FOLDER/apache/data walrusmq tar -x < records.tar`. If FOLDER/data is on a volume that lasts, set WALRUS_DATA_DIR=FOLDER/data instead
>>> mount(data="unnamed", apache="memory"); show()
| FOLDER/data
| the data stays in FOLDER/data, where it is already: to use FOLDER/apache/data, move it there
>>> file("own/meta.properties", ""); mount(data="named"); show(f"LOG_DIRS={folder}/own")
| FOLDER/own

## A mount with other files is passed over, unless it has a broker's data too
>>> file("kafka/data/orders.csv", ""); mount(data="unnamed", kafka="bind"); show()
| FOLDER/data
| the records in FOLDER/data are lost with this container, since the mount for FOLDER/kafka/data is read-only or has other files: to keep them, mount a volume at FOLDER/apache/data
>>> file("kafka/data/first/node.json", "{}"); show()
| FOLDER/kafka/data
>>> file("data/orders.csv", ""); mount(data="bind"); show()
| FOLDER/data
>>> file("data/first/meta.properties", ""); show()
| FOLDER/data

## A chosen folder that is lost with the container is refused beside a volume
>>> chosen = f"WALRUS_DATA_DIR={folder}/own"
>>> for kind in ("unnamed", "bind", "named"): mount(data=kind); print(kind, show(chosen))
| unnamed ['FOLDER/own']
| bind ['FOLDER/own', 'data.dir names FOLDER/own, which is lost with this container: remove it, to use the volume at FOLDER/data']
| raises SettingError: data.dir names FOLDER/own, which is lost with this container: remove it, to use the volume at FOLDER/data
>>> mount(data="named", own="memory"); show(chosen)
| FOLDER/own
>>> file("own/node.json", "{}"); mount(apache="bind"); show(chosen)
| raises SettingError: the records are in FOLDER/own, but the volume for them is at FOLDER/apache/data. Don't remove this container yet. Move them with `docker cp CONTAINER:FOLDER/own/. - > records.tar && docker run --rm -i -u 0 --volumes-from CONTAINER -w FOLDER/apache/data walrusmq tar -x < records.tar`. Then remove data.dir
>>> file("apache/data/node.json", "{}"); show(chosen)
| raises SettingError: data.dir names FOLDER/own, which is lost with this container: remove it, to use the volume at FOLDER/apache/data

## Only the image's own folder keeps the ids that it has stored
>>> def ids(variables): settings = image.load(variables); return settings.data_dir, [name for name in ("node.id", "cluster.id") if settings.is_given(name)]
>>> stored = f'{{"node_id": 1, "cluster_id": "{"a" * 22}"}}'; file("data/node.json", stored); mount(data="bind")
>>> ids(f"NODE_ID=1 KRAFT_CLUSTER_ID={'a' * 22}"), ids(f"BROKER_ID=2 KRAFT_CLUSTER_ID={'b' * 22}")
| (('FOLDER/data', ['node.id', 'cluster.id']), ('FOLDER/data', []))
>>> file("data/node.json", "[]"); ids("NODE_ID=2")
| ('FOLDER/data', ['node.id'])
>>> file("apache/data/node.json", stored); mount(apache="bind"); ids("NODE_ID=2")
| ('FOLDER/apache/data', ['node.id'])
