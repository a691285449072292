const number = new Intl.NumberFormat("en")

export const count = (n: number) => number.format(Math.round(n))

const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"]

export function bytes(n: number): string {
  let unit = 0
  while (n >= 1024 && unit < units.length - 1) { n /= 1024; unit++ }
  return `${n < 10 && unit > 0 ? n.toFixed(1) : Math.round(n)} ${units[unit]}`
}

// short is a count in few characters, as for a table that is looked at from afar.
export function short(n: number): string {
  if (n < 10_000) return count(n)
  for (const [unit, size] of [["G", 1e9], ["M", 1e6], ["k", 1e3]] as const) {
    if (n >= size) return `${n / size < 10 ? (n / size).toFixed(1) : Math.round(n / size)} ${unit}`
  }
  return count(n)
}

export const rate = (n: number | null) => (n === null ? "–" : n > 0 && n < 10 ? n.toFixed(1) : short(n))

export const latency = (ms: number | null) => (ms === null ? "–" : ms >= 1000 ? `${(ms / 1000).toFixed(1)} s` : `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`)

export function span(ms: number): string {
  const s = Math.round(ms / 1000)
  if (ms < 1000) return `${Math.round(ms)} ms`
  if (s < 60) return `${s} s`
  const two = (large: number, unit: string, small: number, rest: string) => `${Math.floor(large)} ${unit}${small >= 1 ? ` ${Math.floor(small)} ${rest}` : ""}`
  if (s < 3600) return `${Math.floor(s / 60)} min`
  if (s < 48 * 3600) return two(s / 3600, "h", (s % 3600) / 60, "min")
  return two(s / 86400, "d", (s % 86400) / 3600, "h")
}

// moment is in the time zone of the browser, in which times are typed too.
export function moment(text: string): string {
  const at = new Date(text)
  return new Date(at.getTime() - at.getTimezoneOffset() * 60_000).toISOString().replace("T", " ").replace("Z", "")
}

export const plural = (n: number, thing: string) => `${count(n)} ${thing}${n === 1 ? "" : "s"}`

// label quotes and shortens an unusual name: those of clients, consumer groups and their members may be any text.
export const label = (name: string) => (/^[\w.-]{1,249}$/.test(name) ? name : JSON.stringify(name.length > 80 ? `${name.slice(0, 80)}…` : name))
