import { useState } from "preact/hooks"
import { ask, query, type Broker } from "../api"
import { bytes, count, latency, rate, span } from "../format"
import { useOnce, useWho } from "../live"
import { Badge, Dialog, Meter, Prose, Section, Table, Trouble, type Column } from "../ui"
import { pacing } from "./overload"

interface Change { name: string; to: Broker["state"]; from: Broker["state"][]; heir?: boolean }

const changes: Change[] = [
  { name: "Drain", to: "drained", from: ["active"] },
  { name: "Make active", to: "active", from: ["drained", "leaving"] },
  { name: "Replace", to: "leaving", from: ["active", "drained"], heir: true },
  { name: "Decommission", to: "leaving", from: ["active", "drained"] },
]

export function Brokers({ brokers, changed }: { brokers: Broker[]; changed: () => void }) {
  const [chosen, setChosen] = useState<{ id: number; change: Change }>()
  const told = (of: (b: Broker) => string) => (b: Broker) => (b.answers ? of(b) : "–")
  const columns: Column<Broker>[] = [
    { name: "Broker", of: (b) => <><strong>{b.id}</strong> <small title={b.version && `Release ${b.version}`}>{b.listen}{b.zone && `, zone ${b.zone}`}</small></> },
    { name: "State", of: state },
    { name: "Leaders", hint: "partitions that it leads, including internal ones", number: true, of: told((b) => count(b.leads)) },
    { name: "Replicas", hint: "partitions that it stores, including internal ones", number: true, of: told((b) => count(b.replicas)) },
    { name: "Records/s", number: true, of: told((b) => rate(b.records_in_s)) },
    { name: "Publish p99", hint: "99th percentile of publish latency", number: true, minor: true, of: told((b) => latency(b.publish_p99_ms)) },
    { name: "Disk free", number: true, of: disk },
    { name: "Uptime", minor: true, number: true, of: told((b) => span(b.uptime_ms)) },
  ]
  if (useWho().administers) {
    columns.push({ name: "", of: (b) => (
      <span class="actions">
        {changes.filter((c) => c.from.includes(b.state)).map((change) => change.to === "drained" && b.needed_for_majority ? (
          <small key={change.name} title="Stopping this broker would make the metadata or some partitions unavailable. Restore or add another broker before you drain it.">needed for the majority</small>
        ) : (
          <button key={change.name} class="small" aria-label={`${change.name} broker ${b.id}`} onClick={() => setChosen({ id: b.id, change })}>{change.name}</button>
        ))}
      </span>
    ) })
  }
  const releases = [...new Set(brokers.map((b) => b.version).filter(Boolean))].join(", ")
  return (
    <Section title="Brokers" aside={releases && <small>release {releases}</small>}>
      <Table label="Brokers" rows={brokers} id={(b) => b.id} empty="No brokers." columns={columns} />
      {chosen && <Confirm {...chosen} brokers={brokers} close={() => setChosen(undefined)} done={changed} />}
    </Section>
  )
}

function state(b: Broker) {
  const wanted = b.state !== "active" && <Badge tone="warn">{b.state}</Badge>
  if (!b.answers) return <><Badge tone="bad">not responding</Badge> {wanted}</>
  if (b.overload && !b.error) return <>{pacing(b.overload.cause) ? <Badge tone="info">pacing</Badge> : <Badge tone="warn">overloaded</Badge>} {wanted}</>
  return wanted || (b.error ? <span title={b.error}><Badge tone="warn">not ready</Badge></span> : <Badge tone="good">serving</Badge>)
}

function disk(b: Broker) {
  if (!b.disk_total) return "–"
  const label = `${bytes(b.disk_free)} of ${bytes(b.disk_total)} free`
  return <><Meter part={b.disk_total - b.disk_free} of={b.disk_total} tone={b.disk_free < b.disk_total / 10 ? "warn" : "quiet"} label={label} /> {bytes(b.disk_free)}</>
}

// Confirm shows what a change does before it can be made.
function Confirm({ id, change, brokers, close, done }: { id: number; change: Change; brokers: Broker[]; close: () => void; done: () => void }) {
  const heirs = brokers.filter((b) => b.id !== id && b.answers && b.state === "active")
  const [picked, setPicked] = useState<number>()
  const heir = change.heir ? picked : undefined
  const lacking = change.heir === true && heir === undefined
  const { data, problem } = useOnce<{ sentences: string[] }>(lacking ? undefined : `brokers/${id}/change${query({ state: change.to, with: heir })}`)
  const says = data?.sentences
  return (
    <Dialog title={`${change.name} broker ${id}?`} action={change.name} danger={change.to === "leaving"} ready={says !== undefined} close={close} run={async () => {
      await ask("POST", `brokers/${id}`, { state: change.to, with: heir })
      done()
    }}>
      {change.heir && (
        <label class="field">
          <span>With</span>
          <select required value={heir ?? ""} onChange={(e) => setPicked(Number(e.currentTarget.value) || undefined)}>
            <option value="">Select the new broker …</option>
            {heirs.map((b) => <option key={b.id} value={b.id}>broker {b.id}, up for {span(b.uptime_ms)}</option>)}
          </select>
          <small><Prose text="Start it first, with a new ID, an empty `data_dir` and the same `seeds`. It appears here when it has joined." /></small>
        </label>
      )}
      <Trouble problem={problem} />
      {says && <ul class="says">{says.map((s) => <li key={s} class={s.startsWith("Warning") ? "warn" : ""}><Prose text={s} /></li>)}</ul>}
      {!says && !problem && !lacking && <p class="empty">Checking the impact …</p>}
    </Dialog>
  )
}
