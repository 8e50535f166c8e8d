// Confluent's JavaScript serializers, with kafkajs. Each format has the topic of its name: avro, json and protobuf.
//   tides BOOTSTRAP REGISTRY write    registers the schemas, and writes one record to each topic
//   tides BOOTSTRAP REGISTRY read     prints the second record of each topic, as one JSON object
import { create, createFileRegistry, createMutableRegistry } from '@bufbuild/protobuf'
import { FileDescriptorProtoSchema } from '@bufbuild/protobuf/wkt'
import confluent from '@confluentinc/schemaregistry'
import kafkajs from 'kafkajs'

const [bootstrap, url, action] = process.argv.slice(2)
const kafka = new kafkajs.Kafka({ brokers: bootstrap.split(','), logLevel: kafkajs.logLevel.NOTHING })
const registry = new confluent.SchemaRegistryClient({ baseURLs: [url] })
const { VALUE } = confluent.SerdeType
const tide = { port: 'Brest', height: 7 }

async function withText(topic, Serializer, schemaType, schema) {
  await registry.register(`${topic}-value`, { schemaType, schema: JSON.stringify(schema) })
  return new Serializer(registry, VALUE, { useLatestVersion: true }).serialize(topic, tide)
}

function withDescriptor() {
  const field = [
    { name: 'port', number: 1, label: 1, type: 9 },
    { name: 'height', number: 2, label: 1, type: 5 },
  ]
  const file = { name: 'tide.proto', package: 'sea', syntax: 'proto3', messageType: [{ name: 'Tide', field }] }
  const Tide = createFileRegistry(create(FileDescriptorProtoSchema, file), () => undefined).getMessage('sea.Tide')
  const settings = { autoRegisterSchemas: true, registry: createMutableRegistry(Tide) }
  return new confluent.ProtobufSerializer(registry, VALUE, settings).serialize('protobuf', create(Tide, tide))
}

async function write() {
  const fields = [
    { name: 'port', type: 'string' },
    { name: 'height', type: 'int' },
  ]
  const properties = { port: { type: 'string' }, height: { type: 'integer' } }
  const values = {
    avro: await withText('avro', confluent.AvroSerializer, 'AVRO', { type: 'record', name: 'Tide', fields }),
    json: await withText('json', confluent.JsonSerializer, 'JSON', { type: 'object', properties }),
    protobuf: await withDescriptor(),
  }
  const producer = kafka.producer()
  await producer.connect()
  for (const [topic, value] of Object.entries(values)) await producer.send({ topic, messages: [{ value }] })
  await producer.disconnect()
}

async function read() {
  const kinds = {
    avro: confluent.AvroDeserializer,
    json: confluent.JsonDeserializer,
    protobuf: confluent.ProtobufDeserializer,
  }
  const consumer = kafka.consumer({ groupId: 'tides', maxWaitTimeInMs: 100 })
  await consumer.connect()
  await consumer.subscribe({ topics: Object.keys(kinds), fromBeginning: true })
  const values = {}
  await new Promise((done, failed) => {
    const eachMessage = async ({ topic, message }) => {
      if (message.offset === '1') values[topic] = message.value
      if (Object.keys(kinds).every((each) => each in values)) done()
    }
    consumer.run({ eachMessage }).catch(failed)
  })
  await consumer.disconnect()
  const found = {}
  for (const [topic, Deserializer] of Object.entries(kinds)) {
    const { port, height } = await new Deserializer(registry, VALUE, {}).deserialize(topic, values[topic])
    found[topic] = { port, height }
  }
  console.log(JSON.stringify(found))
}

await { write, read }[action]()
