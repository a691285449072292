import { useEffect, useState } from "preact/hooks"
import { query, type Entry, type Key, type StoredObject } from "../api"
import { bytes, count, moment, plural } from "../format"
import { seldom, useLive, useOnce } from "../live"
import { Search, Section, Table, Trouble } from "../ui"
import { Datum, Value } from "./record"

// usePrefixList pages through keys, objects or MQTT sessions. The brokers cannot count the matches or list backwards, so
// it remembers where each earlier page began.
export function usePrefixList<T>(path: string, label: string, filter: Record<string, string> = {}) {
  const [{ prefix, starts }, set] = useState({ prefix: "", starts: [] as string[] })
  useEffect(() => set((old) => ({ ...old, starts: [] })), [query(filter)])
  const { data, problem } = useLive<T & { next: string }>(path + query({ ...filter, prefix, resume: starts.at(-1) }), seldom)
  const move = (starts: string[]) => set({ prefix, starts })
  const search = <Search label={label} listing={{ search: prefix, find: (prefix) => set({ prefix, starts: [] }) }} />
  const pager = data && (data.next || starts.length > 0) && (
    <p class="pager">
      <button class="small" disabled={starts.length === 0} onClick={() => move(starts.slice(0, -1))}>Previous</button>
      Page {count(starts.length + 1)}
      <button class="small" disabled={!data.next || data.next === starts.at(-1)} onClick={() => move([...starts, data.next])}>Next</button>
    </p>
  )
  return { data, problem, search, pager }
}

export function Keys({ path }: { path: string }) {
  const { data, problem, search, pager } = usePrefixList<{ keys: Key[] }>(`${path}/keys`, "Key prefix")
  return (
    <Section title="Keys" aside={search}>
      <Trouble problem={problem} />
      {!data?.keys.length && !problem && <p class="empty">{data ? "No keys found." : "Loading …"}</p>}
      <ol class="messages keys">{data?.keys.map((k) => <KeyRow key={k.id} of={k} path={path} />)}</ol>
      {pager}
    </Section>
  )
}

function KeyRow({ of, path }: { of: Key; path: string }) {
  const [open, setOpen] = useState(false)
  return (
    <li>
      <button class="row" aria-expanded={open} onClick={() => setOpen(!open)}>
        <span class="key"><Datum text={of.key} base64={of.key_base64} />{of.cut && "…"}</span>
      </button>
      {open && <KeyValue path={`${path}/value?id=${of.id}`} />}
    </li>
  )
}

// KeyValue reads a value once, because it may have megabytes.
function KeyValue({ path }: { path: string }) {
  const { data: entry, problem } = useOnce<Entry>(path)
  if (!entry) return <div class="whole">{problem ? <Trouble problem={problem} /> : <small>Loading …</small>}</div>
  return (
    <Value m={entry} file={`revision-${entry.revision}.bin`} fields={[
      ["revision", String(entry.revision)],
      ["written", moment(entry.written)],
      ["expires", entry.expires ? moment(entry.expires) : entry.session ? "with its session" : "never"],
      ["session", entry.session ? "bound to a session, and deleted when it ends" : "none"],
    ]} />
  )
}

const time = (at: string | undefined) => (at ? <time dateTime={at} title={at}>{moment(at).slice(0, 19)}</time> : "never")

export function Objects({ path }: { path: string }) {
  const { data, problem, search, pager } = usePrefixList<{ objects: StoredObject[]; corrupt: number }>(`${path}/objects`, "Name prefix")
  return (
    <Section title="Objects" aside={search}>
      <Trouble problem={problem} />
      {data && data.corrupt > 0 && <p class="notice">This page omits {plural(data.corrupt, "object")} with a malformed description.</p>}
      {(data || !problem) && <Table label="Objects" rows={data?.objects} id={(o) => o.name} empty="No objects found." columns={[
        { name: "Object", of: (o) => <strong>{o.name}</strong> },
        { name: "Size", number: true, of: (o) => bytes(o.bytes) },
        { name: "SHA-256", wide: true, of: (o) => <code>{o.sha256}</code> },
        { name: "Written", hint: "local time", number: true, of: (o) => time(o.written) },
        { name: "Expires", hint: "local time", number: true, minor: true, of: (o) => time(o.expires) },
      ]} />}
      {pager}
    </Section>
  )
}
