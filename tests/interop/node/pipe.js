// Lines into a topic, or a topic into lines, with a client's own defaults: pipe BOOTSTRAP produce|consume TOPIC CLIENT.
// See compat/rotation.py, and compat/pipe.py for the options.

const [bootstrap, mode, topic, client] = process.argv.slice(2)
const options = process.env.PIPE_OPTIONS ?? ''

/** The whole lines of each piece of the input. */
async function* lines() {
  let rest = ''
  for await (const piece of process.stdin.setEncoding('utf8')) {
    const found = (rest + piece).split('\n')
    rest = found.pop()
    if (found.length) yield found
  }
}

function show(value) {
  if (String(value) === 'bad') throw new Error('a bad record')
  console.log(String(value))
}

async function kafkajs() {
  const { Kafka, logLevel } = (await import('kafkajs')).default
  // Its default logger writes to stdout.
  const logCreator = () => (entry) => console.error(entry.log.message, entry.log.error ?? '')
  return new Kafka({ brokers: [bootstrap], logLevel: logLevel.ERROR, logCreator })
}

const PROGRAMS = {
  async 'produce kafkajs'() {
    const producer = (await kafkajs()).producer()
    await producer.connect()
    for await (const values of lines()) await producer.send({ topic, messages: values.map((value) => ({ value })) })
    await producer.disconnect()
  },

  async 'consume kafkajs'() {
    const consumer = (await kafkajs()).consumer({ groupId: topic })
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    await consumer.run({ eachMessage: async ({ message }) => show(message.value) })
  },

  /** See compat/follow.py. */
  async 'follow kafkajs'() {
    const kafka = await kafkajs()
    for (const cursor of topic.split(',')) {
      const [name, offset, isolation] = cursor.split(':')
      const groupId = `${bootstrap}/${cursor}`
      const consumer = kafka.consumer({ groupId, readUncommitted: isolation === 'read_uncommitted' })
      await consumer.connect()
      await consumer.subscribe({ topic: name, fromBeginning: true })

      const print = async ({ message }) => console.log(cursor, message.offset, message.value?.toString('hex') ?? '')
      consumer.on(consumer.events.GROUP_JOIN, () => consumer.seek({ topic: name, partition: 0, offset }))
      await consumer.run({ autoCommit: false, eachMessage: print })
    }
  },

  async 'produce @platformatic/kafka'() {
    const { Producer } = await import('@platformatic/kafka')
    const producer = new Producer({ clientId: 'pipe', bootstrapBrokers: [bootstrap] })
    for await (const values of lines()) {
      await producer.send({ messages: values.map((value) => ({ topic, value: Buffer.from(value) })) })
    }
    await producer.close()
  },

  async 'consume @platformatic/kafka'() {
    const { Consumer } = await import('@platformatic/kafka')
    const protocol = options.includes('consumer') ? { groupProtocol: 'consumer' } : {}
    const start = options.includes('commits') ? { mode: 'committed', fallbackMode: 'earliest' } : { mode: 'earliest' }
    const consumer = new Consumer({ clientId: 'pipe', groupId: topic, bootstrapBrokers: [bootstrap], ...protocol })
    for await (const message of await consumer.consume({ topics: [topic], ...start })) {
      show(message.value)
    }
  },
}

await PROGRAMS[`${mode} ${client}`]()
