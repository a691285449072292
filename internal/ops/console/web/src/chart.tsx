import { useState } from "preact/hooks"

// step is the time between two samples, and hour the longest history, in milliseconds.
const step = 10_000
const hour = 3600_000

export interface Series<T> { name: string; of: (sample: T) => number | null; now?: number | null }

// ceiling returns the next of 1, 2, 5, 10, 20 and so on, in powers of unit.
function ceiling(n: number, unit: number): number {
  const scale = unit ** Math.floor(Math.log(Math.max(n, 1)) / Math.log(unit))
  return scale * ([1, 2, 5, 10, 20, 50, 100, 200, 500].find((m) => m * scale >= n) ?? unit)
}

const clock = (ms: number) => new Date(ms).toLocaleTimeString()

// Chart draws a history of up to an hour. Its figures are the current ones, or those under the pointer.
export function Chart<T extends { time_ms: number }>({ title, note, samples, series, print, unit = 1000 }: {
  title: string; note?: string; samples: T[]; series: Series<T>[]; print: (n: number) => string; unit?: number
}) {
  const [pointer, setPointer] = useState<number>()
  const end = samples.at(-1)?.time_ms ?? Date.now()
  const length = Math.min(hour, Math.max(6 * step, end - (samples[0]?.time_ms ?? end)))
  const top = ceiling(Math.max(0, ...series.flatMap((s) => samples.map((p) => s.of(p) ?? 0))), unit)
  const x = (p: T) => (100 - (100 * (end - p.time_ms)) / length).toFixed(2)
  const trace = (s: Series<T>) => samples.map((p, i) => {
    const [value, before] = [s.of(p), samples[i - 1]]
    if (value === null || end - p.time_ms > length) return ""
    const joined = before && s.of(before) !== null && p.time_ms - before.time_ms <= 2 * step && end - before.time_ms <= length
    return `${joined ? "L" : "M"}${x(p)} ${(100 - (100 * value) / top).toFixed(2)}${joined ? "" : "h0"}`
  }).join("")
  const chosen = pointer === undefined ? undefined : samples.find((p) => Math.abs(end - (1 - pointer) * length - p.time_ms) <= step / 2)
  const figure = (s: Series<T>) => {
    const value = chosen ? s.of(chosen) : s.now ?? (samples.length > 0 ? s.of(samples.at(-1)!) : null)
    return value === null ? "–" : print(value)
  }
  const point = (e: PointerEvent) => {
    const box = (e.currentTarget as Element).getBoundingClientRect()
    setPointer((e.clientX - box.left) / box.width)
  }
  return (
    <section class="chart" aria-label={title} data-samples={samples.length}>
      <header><h2>{title}</h2><small>{chosen ? `at ${clock(chosen.time_ms)}` : note}</small></header>
      <dl class="figures">{series.map((s, i) => <div key={s.name} class={`series${i}`}><dt>{s.name}</dt><dd>{figure(s)}</dd></div>)}</dl>
      <div class="plot">
        <small class="top">{print(top)}</small>
        <svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label={`${title} since ${clock(end - length)}`} onPointerMove={point} onPointerLeave={() => setPointer(undefined)}>
          {chosen && <path class="quiet" d={`M${x(chosen)} 0v100`} />}
          {series.map((s, i) => <path key={s.name} class={`series${i}`} d={trace(s)} />).reverse()}
        </svg>
        <p class="axis"><small>{clock(end - length)}</small><small>{clock(end)}</small></p>
      </div>
    </section>
  )
}
