// Starts an image with Testcontainers' Kafka module, stores a record, and prints it: IMAGE NETWORK.
// The module chooses between ZooKeeper and KRaft by the image's tag.
import { KafkaContainer } from "@testcontainers/kafka";
import { Kafka, logLevel } from "kafkajs";

const [image, network] = process.argv.slice(2);
const container = await new KafkaContainer(image).withNetworkMode(network).withStartupTimeout(60_000).start();
try {
  const kafka = new Kafka({ brokers: [`${container.getHost()}:${container.getMappedPort(9093)}`], logLevel: logLevel.NOTHING });

  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic: "greetings", messages: [{ value: "hello" }] });
  await producer.disconnect();

  const consumer = kafka.consumer({ groupId: "readers", maxWaitTimeInMs: 100 });
  await consumer.subscribe({ topic: "greetings", fromBeginning: true });
  const { value } = await new Promise((resolve) => consumer.run({ eachMessage: async ({ message }) => resolve(message) }));
  await consumer.disconnect();
  console.log(value.toString());
} finally {
  await container.stop();
}
