// The test program for kafkajs. doc.go describes its commands.
import { once } from "node:events";
import { text } from "node:stream/consumers";
import { CompressionTypes, type EachMessagePayload, Kafka } from "kafkajs";

const [command, bootstrap, topic, ...args] = process.argv.slice(2);

// The library's own logger would write some levels to standard output, between the records.
const kafka = new Kafka({
  brokers: bootstrap.split(","),
  logCreator: () => (entry) => console.error(entry.label, JSON.stringify(entry.log)),
});

// The other codecs are plug-ins from other authors.
const codecs: Record<string, CompressionTypes> = { none: CompressionTypes.None, gzip: CompressionTypes.GZIP };

async function produce(): Promise<void> {
  const records = (await text(process.stdin)).trim().split("\n").map((line) => line.split(" "));
  const producer = kafka.producer();
  await producer.connect();
  for (const codec of args) {
    const messages = records.map(([key, value]) => ({ key, value, headers: { codec } }));
    await producer.send({ topic, messages, compression: codecs[codec] });
  }
  await producer.disconnect();
}

async function show({ partition, message }: EachMessagePayload): Promise<void> {
  const headers = Object.entries(message.headers ?? {}).map(([name, value]) => `${name}=${value}`);
  console.log([partition, message.offset, message.timestamp, message.key ?? "NULL", message.value ?? "NULL", ...headers].join(" "));
}

async function consume(): Promise<void> {
  const stopped = once(process, "SIGTERM");
  const consumer = kafka.consumer({ groupId: args[0] });
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({ eachMessage: show });
  await stopped;
  await consumer.disconnect();
}

// The library reads only as a member of a group, and seeks only while it runs.
async function seek(): Promise<void> {
  const admin = kafka.admin();
  const offsets = await admin.fetchTopicOffsetsByTimestamp(topic, Number(args[1]));
  await admin.disconnect();

  const consumer = kafka.consumer({ groupId: topic });
  let shown = (): void => {};
  await consumer.subscribe({ topic });
  await consumer.run({
    eachMessage: async (payload) => {
      await show(payload);
      consumer.pause([{ topic }]);
      shown();
    },
  });
  for (const offset of [args[0], offsets[0].offset]) {
    await new Promise<void>((resolve) => {
      shown = resolve;
      consumer.seek({ topic, partition: 0, offset });
      consumer.resume([{ topic }]);
    });
  }
  await consumer.disconnect();
}

const commands: Record<string, () => Promise<void>> = { produce, consume, seek };
void commands[command]();
