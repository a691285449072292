// A chat room over MQTT 5. Two rules of the brokers map its names to the data of the Go program:
//
//   chat/ROOM           the key ROOM in the topic chat; a message is "NAME: TEXT"
//   presence/ROOM/NAME  the key ROOM/NAME in the bucket presence, which exists while the user is online
import mqtt, { type MqttClient } from "mqtt"

export interface Settings {
  brokers: [string, ...string[]] // WebSocket URLs
  room: string
  name: string
  token: string // empty if the cluster asks for none
}

export interface View {
  message(author: string, text: string): void
  users(names: string[]): void
  connection(broker: string | null): void // null while the page reconnects
  notice(text: string): void
  refused(why: string): void // the room is closed afterwards
}

// The reason codes after which another attempt would fail too: bad user name or password, and not authorised.
const finalReasons = [0x86, 0x87]
const disconnectWithWill = 0x04

export class Room {
  private readonly client: MqttClient
  private readonly users = new Set<string>()
  private readonly messages: string
  private readonly presence: string
  private broker: string
  private subscribed = false
  private held: (() => void)[] | null = [] // messages that wait for a connection; null while there is one

  constructor(private readonly settings: Settings, private readonly view: View) {
    const { brokers, room, name, token } = settings
    this.messages = `chat/${room}`
    this.presence = `presence/${room}/`
    this.broker = brokers[0]
    let attempt = Math.floor(Math.random() * brokers.length)
    this.client = mqtt.connect(this.broker, {
      protocolVersion: 5,
      // Every broker can resume the session, so each attempt goes to the next one.
      transformWsUrl: () => (this.broker = brokers[attempt++ % brokers.length] ?? brokers[0]),
      reconnectPeriod: 500,
      reconnectOnConnackError: true,
      connectTimeout: 10_000,
      keepalive: 10,
      // The session keeps what is said while the page is away. The page's half of QoS 2 is in memory, so the ID is new
      // after a reload.
      clientId: `chat-${crypto.getRandomValues(new Uint32Array(4)).join("-")}`,
      clean: false,
      resubscribe: false,
      properties: { sessionExpiryInterval: 3600 },
      // An empty retained message deletes the key. The delay lets the page change brokers without going offline.
      will: { topic: this.presence + name, payload: "", qos: 1, retain: true, properties: { willDelayInterval: 5 } },
      ...(token && { username: name, password: token }),
    })
    this.client.on("connect", ({ sessionPresent }) => this.connected(sessionPresent))
    this.client.on("close", () => {
      this.held ??= []
      view.connection(null)
    })
    this.client.on("message", (topic, payload) => this.receive(topic, payload.toString()))
    this.client.on("error", (error) => {
      if ("code" in error && finalReasons.includes(Number(error.code))) this.refuse(error)
    })
  }

  // say resolves when the message is on the disks of a majority of brokers. With QoS 2, it is stored once even if the
  // page has to send it again to another broker.
  async say(text: string): Promise<void> {
    // MQTT.js has a queue too, but drops it if a second connection fails while it sends earlier messages again.
    if (this.held) await new Promise<void>((resume) => this.held?.push(resume))
    await this.client.publishAsync(this.messages, `${this.settings.name}: ${text}`, { qos: 2 })
  }

  // leave ends the session, so the brokers publish the will without its delay.
  async leave(): Promise<void> {
    await this.client.endAsync(!this.client.connected, { reasonCode: disconnectWithWill, properties: { sessionExpiryInterval: 0 } })
  }

  private connected(sessionPresent: boolean): void {
    this.view.connection(this.broker)
    for (const resume of this.held ?? []) resume()
    this.held = null
    if (this.subscribed && sessionPresent) return
    if (this.subscribed) this.view.notice("You were away for too long, and may have missed messages.")
    this.subscribed = false
    this.users.clear() // the retained messages name those who are online now
    this.client.subscribe({ [this.messages]: { qos: 2 }, [`${this.presence}#`]: { qos: 1 } }, (error, _, answer) => {
      if (!error) {
        this.subscribed = true
        this.appear() // only now, so that the user cannot miss a greeting
      } else if (answer) { // otherwise the connection has failed, and the next one subscribes
        this.refuse(error)
      }
    })
  }

  private appear(): void {
    this.client.publish(this.presence + this.settings.name, "online", { qos: 1, retain: true }, (error) => {
      if (error) this.view.notice(`Others cannot see that you are online: ${error.message}`)
    })
  }

  private receive(topic: string, payload: string): void {
    if (topic === this.messages) {
      const [, author = "", text = payload] = /^(.*?): (.*)$/s.exec(payload) ?? []
      this.view.message(author, text)
    } else if (topic.startsWith(this.presence)) {
      const name = topic.slice(this.presence.length)
      if (payload) this.users.add(name)
      else this.users.delete(name)
      this.view.users([...this.users].sort())
      // This was the will of an earlier connection, or of another page with the same name.
      if (!payload && name === this.settings.name && !this.client.disconnecting) this.appear()
    }
  }

  private refuse(error: Error): void {
    this.client.end(true)
    this.view.refused(error.message)
  }
}
