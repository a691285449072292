import type { Moves, Overview } from "../api"
import { bytes, count, plural, span } from "../format"
import { useLive, type Live } from "../live"
import { Meter, Prose, Section, Table, Trouble } from "../ui"
import { Backup } from "./backup"
import { Brokers } from "./brokers"
import { Budgets } from "./budgets"
import { Health } from "./health"
import { Rankings } from "./highlights"
import { ClusterHistory } from "./history"
import { Overload } from "./overload"
import { Quarters } from "./quarters"

export function OverviewPage({ live }: { live: Live<Overview> }) {
  const { data, again } = live
  if (!data) return live.problem ? null : <p class="empty">Loading …</p>
  const up = data.brokers.filter((b) => b.answers).length
  return (
    <>
      <header class="title">
        <h1>Overview</h1>
        <dl class="figures">
          <div><dt>Brokers</dt><dd>{up === data.brokers.length ? up : <>{up}<small> of {data.brokers.length}</small></>}</dd></div>
          <div><dt>Topics</dt><dd>{count(data.topics)}</dd></div>
          <div><dt>Partitions</dt><dd>{count(data.partitions)}{data.internal_partitions > 0 && <small title="for Kafka groups, transactions and MQTT sessions"> + {count(data.internal_partitions)} internal</small>}</dd></div>
          <div><dt>Connections</dt><dd>{count(data.clients)}</dd></div>
        </dl>
      </header>
      <Health causes={data.causes} />
      <Overload brokers={data.brokers} />
      <Rankings />
      <ClusterHistory now={data} />
      <div id="brokers"><Brokers brokers={data.brokers} changed={again} /></div>
      <Moving />
      <Backup {...data} />
      <Budgets brokers={data.brokers} />
      <Quarters />
    </>
  )
}

// steps is how many of those to come are shown.
const steps = 10

function Moving() {
  const { data, problem } = useLive<Moves>("moves", 2000)
  const more = data ? data.next.length + data.left_out - steps : 0
  return (
    <Section title="Replica moves">
      <Trouble problem={problem} />
      {data && data.moves.length + data.next.length + data.notes.length === 0 && <p class="calm">No moves are in progress or planned.</p>}
      {data && data.moves.length > 0 && (
        <Table label="Moves" rows={data.moves} id={(m) => m.id} empty="" columns={[
          { name: "In progress", of: (m) => <>{m.text}, <span class="why">because {m.reason}</span></> },
          { name: "Step", of: (m) => m.step || "leader is not responding" },
          { name: "Copied", of: (m) => <Meter part={m.bytes_copied} of={m.bytes} tone="info" label={`${bytes(m.bytes_copied)} of ${bytes(m.bytes)}`} /> },
          { name: "Elapsed", number: true, of: (m) => span(m.since_ms) },
        ]} />
      )}
      {data && data.next.length > 0 && (
        <>
          <h3>Next</h3>
          <ol class="next">{data.next.slice(0, steps).map((n, i) => <li key={i}>{n.text}, <span class="why">because {n.reason}</span></li>)}</ol>
          {more > 0 && <p class="todo">and {plural(more, "more step")}</p>}
        </>
      )}
      {data?.notes.map((n) => <p key={n} class="todo"><Prose text={n} /></p>)}
    </Section>
  )
}
