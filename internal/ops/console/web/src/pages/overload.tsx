import type { Broker } from "../api"
import { bytes, count, latency, span } from "../format"
import { Section, Table } from "../ui"

// shown is how many of the accounts and classes that are held back the page lists.
const shown = 20

// pacing reports whether a broker slows publishers only so that a reader or replica catches up.
export const pacing = (cause: string) => cause === "reader" || cause === "replica"

// Overload shows why brokers are overloaded and who waits. It is absent while none is.
export function Overload({ brokers }: { brokers: Broker[] }) {
  const overloaded = brokers.flatMap((b) => (b.overload ? [{ broker: b.id, ...b.overload }] : []))
  if (overloaded.length === 0) return null
  const held = overloaded.flatMap((o) => o.held_back.map((h) => ({ broker: o.broker, ...h }))).sort((a, b) => b.wait_ms - a.wait_ms).slice(0, shown)
  const more = overloaded.reduce((sum, o) => sum + o.held_back_total, 0) - held.length
  return (
    <Section title="Overload">
      <Table label="Overload" rows={overloaded} id={(o) => o.broker} empty="" columns={[
        { name: "Broker", of: (o) => <strong>{o.broker}</strong> },
        { name: "Cause", of: (o) => (pacing(o.cause) ? `a ${o.cause} is catching up` : o.cause) },
        { name: "Threshold class", hint: "The most urgent class that is held back", number: true, of: (o) => o.class },
        { name: "Reduced by", number: true, of: (o) => (o.reduce_percent > 0 ? `${o.reduce_percent}%` : "back-pressure") },
        { name: "Queueing delay", number: true, minor: true, of: (o) => latency(o.delay_ms) },
        { name: "Duration", number: true, of: (o) => span(o.duration_ms) },
      ]} />
      <h3>Held back</h3>
      <Table label="Held back" rows={held} id={(h) => `${h.broker}/${h.class}/${h.account}`} empty="No publish has waited in a broker." columns={[
        { name: "Account", of: (h) => (h.account ? <strong>{h.account}</strong> : "(no account)") },
        { name: "Class", number: true, of: (h) => h.class },
        { name: "Broker", number: true, of: (h) => h.broker },
        { name: "Bytes", number: true, of: (h) => bytes(h.bytes) },
        { name: "Total wait", hint: "Summed over the batches since the overload began", number: true, of: (h) => span(h.wait_ms) },
      ]} />
      {more > 0 && <p class="todo">and {count(more)} more</p>}
    </Section>
  )
}
