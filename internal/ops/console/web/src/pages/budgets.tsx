import type { Broker, Budget } from "../api"
import { bytes, count } from "../format"
import { Meter, Section, Table } from "../ui"

const amount = (b: Budget, n: number) => (b.unit === "bytes" ? bytes(n) : count(n))
const fill = (b: Budget) => b.used / Math.max(1, b.limit)

// Budgets shows each shared resource on the broker where it is fullest.
export function Budgets({ brokers }: { brokers: Broker[] }) {
  const fullest = new Map<string, Budget & { broker: number }>()
  for (const broker of brokers) {
    for (const b of broker.budgets ?? []) {
      const other = fullest.get(b.name)
      if (!other || fill(b) > fill(other)) fullest.set(b.name, { ...b, broker: broker.id })
    }
  }
  if (fullest.size === 0) return null
  return (
    <Section title="Budgets" aside={<small>each on the broker where it is fullest</small>}>
      <Table label="Budgets" rows={[...fullest.values()]} id={(b) => b.name} empty="" columns={[
        { name: "Budget", of: (b) => <strong>{b.name}</strong> },
        { name: "Broker", number: true, minor: true, of: (b) => b.broker },
        { name: "Used", number: true, of: (b) => (
          <>{amount(b, b.used)} <Meter part={b.used} of={b.limit} tone={fill(b) > 0.6 ? "warn" : "info"} label={`${Math.round(100 * fill(b))}% used`} /></>
        ) },
        { name: "Limit", number: true, of: (b) => amount(b, b.limit) },
        { name: "Waiting", hint: "Requests that wait, or connections that have not logged in", number: true, minor: true, of: (b) => count(b.waiting) },
        { name: "Largest holder", of: (b) => (b.largest_used > 0 ? `${b.largest || "(no account)"} (${amount(b, b.largest_used)})` : "–") },
      ]} />
    </Section>
  )
}
