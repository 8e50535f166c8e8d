# Added to each Compose file that a test runs: its network has no route to the outside.
version: "3.7"
networks:
  default: {internal: true}
