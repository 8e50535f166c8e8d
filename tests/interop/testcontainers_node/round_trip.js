// Starts an image with Testcontainers' Kafka module, stores a record, and prints it: IMAGE NETWORK.
// The module chooses between ZooKeeper and KRaft by the image's tag.
import { createInterface } from "node:readline";
import { KafkaContainer } from "@testcontainers/kafka";
import { Kafka, logLevel } from "kafkajs";

const START_TIMEOUT_MS = 60_000;

// Version 12 of the module returns once it has copied the start script, without waiting for the broker.
async function untilStarted(container) {
  const log = createInterface({ input: await container.logs() });
  const timer = setTimeout(() => log.close(), START_TIMEOUT_MS); // the log's socket alone doesn't keep Node running
  try {
    for await (const line of log) {
      console.error(line);
      if (line.includes("Kafka Server started")) return;
    }
    throw new Error("The broker hasn't started");
  } finally {
    clearTimeout(timer);
  }
}

const [image, network] = process.argv.slice(2);
const container = await new KafkaContainer(image).withNetworkMode(network).withStartupTimeout(START_TIMEOUT_MS).start();
try {
  await untilStarted(container);
  const options = { brokers: [`${container.getHost()}:${container.getMappedPort(9093)}`], logLevel: logLevel.NOTHING };

  // A broker that has said so must answer, so this connection gets no second try.
  const admin = new Kafka({ ...options, connectionTimeout: START_TIMEOUT_MS, retry: { retries: 0 } }).admin();
  await admin.connect();
  await admin.disconnect();

  const kafka = new Kafka(options);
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
