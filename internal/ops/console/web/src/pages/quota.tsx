import { useState } from "preact/hooks"
import { ask, query, type Clients, type Holder, type Quota, type Usage } from "../api"
import { bytes, count, plural, rate } from "../format"
import { useLive, useWho } from "../live"
import { identityPath, Link } from "../router"
import { Badge, Dialog, Field, Meter, Section, Table, Trouble, useForm } from "../ui"
import { Connections } from "./clients"

interface Limit { field: keyof Quota; name: string; print: (n: number) => string; used: (u: Usage) => number | null; unit?: [string, number]; effect: string }

const limits: Limit[] = [
  { field: "bytes_per_second", name: "Bytes per second", print: bytes, unit: ["KiB", 2 ** 10], effect: "Publishing and consuming are each slowed down, per broker.",
    used: (u) => (u.bytes_in_s === null ? null : Math.max(u.bytes_in_s, u.bytes_out_s ?? 0)) },
  { field: "records_per_second", name: "Records per second", print: rate, used: (u) => u.records_in_s, effect: "Publishing is slowed down, per broker." },
  { field: "connections", name: "Connections", print: count, used: (u) => u.connections, effect: "New connections are refused, per broker." },
  { field: "partitions", name: "Partitions", print: count, used: (u) => u.partitions, effect: "New topics and partitions are refused." },
  { field: "stored_bytes", name: "Stored bytes", print: bytes, unit: ["MiB", 2 ** 20], used: (u) => u.stored_bytes, effect: "New topics and higher size limits are refused." },
  { field: "publish_bytes_per_second", name: "Published per second", print: bytes, unit: ["KiB", 2 ** 10], used: (u) => u.bytes_in_s,
    effect: "Publishing is slowed down. This replaces the common limit on bytes." },
  { field: "consume_bytes_per_second", name: "Consumed per second", print: bytes, unit: ["KiB", 2 ** 10], used: (u) => u.bytes_out_s,
    effect: "Consuming is slowed down. This replaces the common limit on bytes." },
]

// The rate of one direction is absent unless it is set.
const limitsOf = (q: Quota) => limits.filter((l) => l.field in q)

export const quotaLines = (q: Quota) => limits.filter((l) => q[l.field]).map((l) => `${l.name}: ${l.print(q[l.field]!)}`)

type Account = Holder & { usage: Usage[] }

// peak returns the usage on the busiest broker, or null if it is not measured.
function peak(of: Account, l: Limit): number | null {
  const known = of.usage.flatMap((u) => l.used(u) ?? [])
  return known.length > 0 ? Math.max(...known) : null
}

// QuotaPage shows an identity's quota, what it uses of it, and its connections.
export function QuotaPage({ name }: { name: string }) {
  const who = useWho()
  const path = `identities/${encodeURIComponent(name)}`
  const { data, problem, again } = useLive<Account>(path, 2000)
  const clients = useLive<Clients>(who.observes ? `clients${query({ identity: name })}` : undefined, 2000)
  const [changing, setChanging] = useState(false)
  return (
    <>
      <header class="title">
        <div><h1>{name}</h1> {data?.suspended && <Badge tone="bad">suspended</Badge>}</div>
        <Link to={`/access${query({ search: name })}`}>Rights and credentials</Link>
      </header>
      <Trouble problem={problem} />
      {data && (
        <Section title="Quota" aside={who.administers && !data.owner && !name.startsWith("$") && <button onClick={() => setChanging(true)}>Change quota</button>}>
          {data.owner ? <p class="calm">It shares the quota of <Link to={identityPath(data.owner)}>{data.owner}</Link>.</p> : <Limits of={data} />}
        </Section>
      )}
      {clients.data && <Section title={plural(clients.data.total, "connection")}><Connections list={clients.data} changed={clients.again} empty="No client is connected." /></Section>}
      {data && changing && <QuotaForm of={data} save={(quota) => ask("PATCH", path, { quota }).then(again)} close={() => setChanging(false)} />}
    </>
  )
}

function Limits({ of }: { of: Account }) {
  const reached = (l: Limit) => of.usage.filter((u) => u.reached.includes(l.field)).map((u) => u.broker).join(", ")
  const used = (l: Limit) => {
    const [n, limit] = [peak(of, l), of.quota[l.field] ?? 0]
    if (n === null) return <span title="Rates are measured only while one of them is limited">–</span>
    return <>{limit > 0 && <Meter part={n} of={limit} tone={n >= 0.9 * limit ? "warn" : "quiet"} label={`${Math.round((100 * n) / limit)} %`} />} {l.print(n)}</>
  }
  return (
    <Table label="Quota" rows={limitsOf(of.quota)} id={(l) => l.field} empty="" columns={[
      { name: "Limit", of: (l) => <><strong>{l.name}</strong> {reached(l) && <Badge tone="warn">reached on broker {reached(l)}</Badge>}</> },
      { name: "Used", hint: "on the busiest broker", number: true, of: used },
      { name: "Allowed", number: true, of: (l) => (of.quota[l.field] ? l.print(of.quota[l.field]!) : "unlimited") },
      { name: "At the limit", wide: true, of: (l) => <span class="todo">{l.effect}</span> },
    ]} />
  )
}

// QuotaForm sends only the limits that were changed in it.
function QuotaForm({ of, save, close }: { of: Account; save: (quota: Partial<Quota>) => Promise<void>; close: () => void }) {
  const scale = (l: Limit) => l.unit?.[1] ?? 1
  const [before] = useState(Object.fromEntries(limits.map((l) => [l.field, String((of.quota[l.field] ?? 0) / scale(l) || "")])))
  const [form, set] = useForm(before)
  const value = (l: Limit) => Math.ceil(Number(form[l.field]) * scale(l))
  const changed = limits.filter((l) => form[l.field] !== before[l.field])
  return (
    <Dialog title={`Quota of ${of.name}`} action="Save" ready={changed.length > 0} close={close} run={() => save(Object.fromEntries(changed.map((l) => [l.field, value(l)])))}>
      <div class="pair">
        {limitsOf(of.quota).map((l) => (
          <Field key={l.field} label={l.unit ? `${l.name} (${l.unit[0]})` : l.name} type="number" min={0} step={l.unit ? "any" : 1} placeholder="unlimited" value={form[l.field]} onInput={set(l.field)} />
        ))}
      </div>
      {changed.filter((l) => value(l) > 0 && value(l) < (peak(of, l) ?? 0)).map((l) => <p key={l.field} class="notice">{l.name}: {l.print(peak(of, l)!)} are in use. {l.effect}</p>)}
      <p class="todo">The quota also covers the identities that {of.name} has created, and applies to connected clients within a second.</p>
    </Dialog>
  )
}
