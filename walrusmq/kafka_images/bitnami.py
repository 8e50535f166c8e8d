"""The variables that Bitnami's image gives to a service's command. Ours gives them to every command."""

BITNAMI_FOLDER = "/opt/bitnami/kafka/config"
BITNAMI_FILE = f"{BITNAMI_FOLDER}/server.properties"
BITNAMI_VARIABLES = {"KAFKA_CONF_FILE": BITNAMI_FILE, "KAFKA_CONF_DIR": BITNAMI_FOLDER}
