// The test program for MQTT.js. doc.go describes its commands.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { connect, type IClientPublishOptions, type IPublishPacket } from "mqtt";

interface Options {
  host: string;
  port: number;
  webSocket: boolean;
  ca: string;
  cert: string;
  key: string;
  token: string;
  version: 4 | 5;
  id: string;
  persistent: boolean;
  will: string;
  topic: string;
  qos: 0 | 1 | 2;
  retain: boolean;
  properties: { user: [string, string][]; contentType: string; responseTopic: string; correlationData: string; expiry: number } | null;
}

const options = JSON.parse(process.argv[3]) as Options;
const { topic, qos } = options;
const read = (file: string): Buffer | undefined => (file ? readFileSync(file) : undefined);

const client = connect(`${options.webSocket ? "ws" : "mqtt"}${options.ca ? "s" : ""}://${options.host}:${options.port}`, {
  protocolVersion: options.version,
  clientId: options.id,
  clean: !options.persistent,
  properties: options.persistent ? { sessionExpiryInterval: 3600 } : undefined,
  will: options.will ? { topic: options.will, payload: Buffer.from(options.id), qos } : undefined,
  ca: read(options.ca),
  cert: read(options.cert),
  key: read(options.key),
  ...(options.token ? { username: "ignored", password: options.token } : {}),
});
client.on("error", (error) => console.error(error.message));
client.on("disconnect", (packet) => console.log("disconnected", packet.reasonCode));

// An error before the first connection ends the program. After later ones, the library reconnects.
const connected = new Promise((resolve, reject) => client.once("connect", resolve).once("error", reject));

async function publish(): Promise<void> {
  const given = options.properties;
  let properties: IClientPublishOptions["properties"];
  if (given) {
    const userProperties: Record<string, string[]> = {};
    for (const [name, value] of given.user) {
      (userProperties[name] ??= []).push(value);
    }
    properties = {
      userProperties,
      contentType: given.contentType,
      responseTopic: given.responseTopic,
      correlationData: Buffer.from(given.correlationData),
      payloadFormatIndicator: true,
      messageExpiryInterval: given.expiry,
    };
  }
  await connected;
  const results: Promise<unknown>[] = [];
  for await (const line of createInterface({ input: process.stdin })) {
    results.push(client.publishAsync(topic, line, { qos, retain: options.retain, properties }));
  }
  await Promise.all(results);
}

function show(name: string, payload: Buffer, packet: IPublishPacket): void {
  const p = packet.properties ?? {};
  const user = Object.entries(p.userProperties ?? {}).flatMap(([key, values]) => [values].flat().map((value) => `${key}:${value}`));
  const fields = [p.contentType, p.responseTopic, p.correlationData, p.payloadFormatIndicator ? 1 : "", p.messageExpiryInterval];
  console.log(["message", name, packet.qos, Number(packet.retain), user.join(" "), ...fields, payload].join("|"));
}

async function subscribe(): Promise<void> {
  const stopped = once(process, "SIGTERM");
  client.on("message", show);
  await connected;
  await client.subscribeAsync(topic, { qos });
  console.log("subscribed");
  await stopped;
}

const commands: Record<string, () => Promise<void>> = { publish, subscribe };
void commands[process.argv[2]]().then(() => client.endAsync());
