import type { Quarter } from "../api"
import { count } from "../format"
import { useLive } from "../live"
import { Section, Table, Trouble } from "../ui"

const every = 30_000

const clock = (q: Quarter) => new Date(q.start).toLocaleTimeString([], { hour: "2-digit", minute: "2-digit" })

// Quarters shows what was published in the last day, and in a table everything that was counted.
export function Quarters() {
  const { data, problem } = useLive<{ quarters: Quarter[] }>("quarters", every)
  const quarters = data?.quarters ?? []
  const busiest = Math.max(...quarters.map((q) => q.published), 0)
  return (
    <Section title="Last 24 hours" aside={busiest > 0 && <small>peak: {count(busiest)} records published in 15 minutes</small>}>
      <Trouble problem={problem} />
      {quarters.length > 0 && <div class="plot"><Bars quarters={quarters} /><p class="axis"><small>24 h ago</small><small>12 h ago</small><small>now</small></p></div>}
      <details>
        <summary>15-minute intervals</summary>
        <Table label="Intervals" rows={[...quarters].reverse()} id={(q) => q.start} empty="No data yet." columns={[
          { name: "From", of: (q) => <>{clock(q)}{q.suspect && <small title="A broker was down for part of this interval, or its clock was changed"> incomplete</small>}</> },
          { name: "Published", number: true, of: (q) => count(q.published) },
          { name: "Delivered", number: true, of: (q) => count(q.delivered) },
          { name: "Slow", number: true, minor: true, of: (q) => count(q.slow) },
          { name: "Refused", number: true, of: (q) => count(q.refused) },
          { name: "Redelivered", number: true, minor: true, of: (q) => count(q.redelivered) },
          { name: "Failed", number: true, of: (q) => count(q.failed) },
          { name: "Lag", number: true, minor: true, of: (q) => count(q.lag) },
          { name: "Takeovers", number: true, minor: true, of: (q) => count(q.takeovers) },
        ]} />
      </details>
    </Section>
  )
}

// Bars draws a bar for each quarter of the last day, the newest at the right. Those in which something may be missing are hollow.
function Bars({ quarters }: { quarters: Quarter[] }) {
  const most = 97
  const top = Math.max(...quarters.map((q) => q.published), 1)
  const newest = Date.parse(quarters[quarters.length - 1]!.start)
  return (
    <svg class="bars" viewBox={`0 0 ${most} 31`} preserveAspectRatio="none" role="img" aria-label="Records published per 15 minutes over the last 24 hours">
      {quarters.map((q) => {
        const height = Math.max(0.5, (30 * q.published) / top)
        const at = most - 1 - (newest - Date.parse(q.start)) / 900_000
        return <rect key={q.start} class={q.suspect ? "suspect" : ""} x={at + 0.1} y={31 - height} width="0.8" height={height}><title>{`${clock(q)}: ${count(q.published)} published${q.suspect ? ", incomplete" : ""}`}</title></rect>
      })}
    </svg>
  )
}
