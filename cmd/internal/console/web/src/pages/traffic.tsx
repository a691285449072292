import type { Overview } from "../api"
import { bytes, latency, rate } from "../format"

// shown is how far back the charts go, in milliseconds; gap is a pause between two answers across which no line is drawn.
const shown = 120_000
const gap = 5000

interface Point { at: number; of: Overview }

// past has the answers of the last two minutes, also while another page is shown.
const past: Point[] = []

// remember takes an answer, once however often it is given.
export function remember(o: Overview) {
  const at = Date.parse(o.time)
  if (past.at(-1)?.at === at) return
  past.push({ at, of: { ...o, brokers: [], findings: [] } })
  while (at - past[0]!.at > shown) past.shift()
}

type Series = { name: string; of: (o: Overview) => number | null }

// Traffic shows rates and latency, now and in the last two minutes.
export function Traffic({ now }: { now: Overview }) {
  return (
    <div class="charts">
      <Chart title="Records per second" now={now} print={rate} aside={now.bytes_in_s === null ? "" : `${bytes(now.bytes_in_s)}/s published`}
        series={[{ name: "Published", of: (o) => o.records_in_s }, { name: "Delivered", of: (o) => o.records_out_s }]} />
      <Chart title="Publish latency" now={now} print={latency} aside="measured in the broker, including replication"
        series={[{ name: "Median", of: (o) => o.publish_p50_ms }, { name: "99th percentile", of: (o) => o.publish_p99_ms }]} />
    </div>
  )
}

// ceiling returns the next of 1, 2, 5, 10, 20 and so on.
function ceiling(n: number): number {
  const power = 10 ** Math.floor(Math.log10(Math.max(n, 1)))
  return power * ([1, 2, 5].find((step) => step * power >= n) ?? 10)
}

function Chart({ title, aside, now, series, print }: { title: string; aside: string; now: Overview; series: Series[]; print: (n: number | null) => string }) {
  const top = ceiling(Math.max(...series.flatMap((s) => past.map((p) => s.of(p.of) ?? 0))))
  const end = Date.parse(now.time)
  const trace = (s: Series) => past.map((p, i) => {
    const value = s.of(p.of)
    const before = past[i - 1]
    if (value === null) return ""
    const joined = before && s.of(before.of) !== null && p.at - before.at < gap
    return `${joined ? "L" : "M"}${(100 - (100 * (end - p.at)) / shown).toFixed(2)} ${(100 - (100 * value) / top).toFixed(2)}`
  }).join("")
  return (
    <section class="chart" aria-label={title}>
      <header><h2>{title}</h2><small>{aside}</small></header>
      <dl class="figures">{series.map((s, i) => <div key={s.name} class={`series${i}`}><dt>{s.name}</dt><dd>{print(s.of(now))}</dd></div>)}</dl>
      <div class="plot">
        <small class="top">{print(top)}</small>
        <svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label={`${title}, in the last two minutes`}>
          {series.map((s, i) => <path key={s.name} class={`series${i}`} d={trace(s)} />).reverse()}
        </svg>
        <p class="axis"><small>2 min ago</small><small>now</small></p>
      </div>
    </section>
  )
}
