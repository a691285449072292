import type { ComponentChildren } from "preact"
import { useEffect, useMemo, useState } from "preact/hooks"
import { get, query, topicAPI, type KeyAndValue, type Message, type Messages } from "../api"
import { binary, dump, escaped, hex, indented, integer, raw } from "../bytes"
import { bytes, moment } from "../format"
import { Badge } from "../ui"
import { Delivery } from "./delivery"

// Row is a message in a line, which opens.
export function Row({ m, topic, deliverable, opened, children }: { m: Message; topic: string; deliverable?: boolean; opened?: () => void; children?: ComponentChildren }) {
  const [open, setOpen] = useState(false)
  const [delivery, setDelivery] = useState(false)
  const [whole, setWhole] = useState<Message>()
  useEffect(() => {
    if (!open || !m.cut || whole) return
    // Retention may have removed it meanwhile. Then, and after an error, it stays cut and says so.
    get<Messages>(`${topicAPI(topic)}/records${query({ from: m.offset, partition: m.partition, limit: 1 })}`).then((r) => setWhole(r.records.find((w) => w.offset === m.offset)), () => {})
  }, [open])
  return (
    <li>
      {children}
      <button class="row" aria-expanded={open} onClick={() => { setOpen(!open); opened?.() }}>
        <span class="place">{m.partition}/{m.offset}</span>
        <time dateTime={m.appended} title={m.appended}>{moment(m.appended)}</time>
        <span class="key"><Datum text={m.key} base64={m.key_base64} /></span>
        <span class="value">{m.deliver_at && Date.parse(m.deliver_at) > Date.now() && <><Badge tone="info">published for {moment(m.deliver_at).slice(0, 16)}</Badge> </>}{m.deleted ? <Badge tone="warn">deleted</Badge> : <Datum text={m.value} base64={m.value_base64} />}</span>
      </button>
      {open && <Whole m={whole ?? m} />}
      {open && deliverable && (
        <div class="whole">
          <div class="tabs"><button class="small" aria-pressed={delivery} onClick={() => setDelivery(!delivery)}>Delivery</button><small>ID {m.id}</small></div>
          {delivery && <Delivery topic={topic} id={m.id} />}
        </div>
      )}
    </li>
  )
}

// Datum shows a key, a header or the start of a value. Unless it is full, it takes one line.
export function Datum({ text, base64, full }: { text: string | null; base64: string | undefined; full?: boolean }) {
  const room = full ? 2000 : 300
  const data = binary(text?.slice(0, room) ?? null, base64?.slice(0, room))
  const rest = full && (text ?? base64 ?? "").length > room && <span class="todo"> … truncated</span>
  if (data) {
    const number = integer(data)
    const reading = number !== undefined ? `${number} as int${8 * data.length}` : text ? escaped(text.slice(0, room)) : undefined
    return <><span class="binary" title={reading}>0x{hex(data, "")}</span>{full && reading?.trim() && <span class="todo"> ({reading})</span>}{rest}</>
  }
  if (!text) return <i class="todo">{text === null ? "null" : "empty"}</i>
  return <>{full ? text.slice(0, room) : text.slice(0, room).replace(/\s+/g, " ")}{rest}</>
}

// timestamp is the record's own time. A publisher may choose any number, and -1 is Kafka's way to give none.
function timestamp(ms: number) {
  if (ms === -1) return <i class="todo">none</i>
  return ms < 0 || ms > Date.UTC(9999, 0) ? `${ms} ms` : <>{moment(new Date(ms).toISOString())} <span class="todo">({ms} ms)</span></>
}

type Named = [name: ComponentChildren, value: ComponentChildren]

type Form = "JSON" | "Text" | "Hex"

// most is how many bytes or letters are put on the page: megabytes would freeze it.
const most = 128 << 10

export function Whole({ m }: { m: Message }) {
  const origin = /^0+$/.test(m.producer) ? "" : ` · producer ${m.producer}, sequence ${m.sequence}` // compaction drops them
  const expiry = m.expires_at ? ` · expires ${moment(m.expires_at)}` : ""
  const headers = m.headers.map((h): Named => [<><small>header</small> {escaped(h.name)}</>, <Datum text={h.value} base64={h.value_base64} full />])
  return <Value m={m} file={`${m.partition}-${m.offset}.bin`} note={origin + expiry} deleted={m.deleted} fields={[["timestamp", timestamp(m.time_ms)], ...headers]} />
}

// Value shows a key, some named fields, and the value as JSON, text or hex.
export function Value({ m, file, note, deleted, fields }: { m: KeyAndValue; file: string; note?: string; deleted?: boolean | undefined; fields: Named[] }) {
  const pretty = useMemo(() => (m.value === null ? undefined : indented(m.value)), [m])
  const data = useMemo(() => (m.value_base64 ? raw(m.value_base64) : new TextEncoder().encode(m.value ?? "")), [m])
  const forms: Form[] = binary(m.value, m.value_base64?.slice(0, 4)) ? ["Hex", "Text"] : pretty === undefined ? ["Text", "Hex"] : ["JSON", "Text", "Hex"]
  const [chosen, setChosen] = useState<Form>()
  const form = chosen ?? forms[0]
  const all = form === "Hex" ? data : form === "JSON" ? pretty ?? "" : m.value ?? new TextDecoder().decode(data)
  const text = useMemo(() => (typeof all === "string" ? escaped(all.slice(0, most)) : dump(all.subarray(0, most), innerWidth < 720 ? 8 : 16)), [m, form])
  const save = () => {
    const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(new Blob([data], { type: "application/octet-stream" })), download: file })
    link.click()
    URL.revokeObjectURL(link.href)
  }
  const details = (
    <dl class="headers">
      <div><dt>key</dt><dd><Datum text={m.key} base64={m.key_base64} full /></dd></div>
      {fields.map(([name, value], i) => <div key={i}><dt>{name}</dt><dd>{value}</dd></div>)}
    </dl>
  )
  if (deleted) return <div class="whole"><small>This tombstone deleted the key{note}</small>{details}</div>
  if (m.bytes === 0) return <div class="whole"><small>The value is {m.value === null ? "null" : "empty"}{note}</small>{details}</div>
  return (
    <div class="whole">
      <div class="tabs" role="group" aria-label="Show as">
        {forms.map((f) => <button key={f} type="button" class="small" aria-pressed={f === form} onClick={() => setChosen(f)}>{f}</button>)}
        {!m.cut && <button type="button" class="small" onClick={save}>Download</button>}
        <small>{bytes(m.bytes)}{(m.cut || all.length > most) && ", truncated"}{note}</small>
      </div>
      {details}
      <pre tabIndex={0} class={form === "Hex" ? "hex" : ""}>{text}</pre>
    </div>
  )
}
