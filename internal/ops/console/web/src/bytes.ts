// The forms in which keys, headers and values are shown.

export const raw = (base64: string) => Uint8Array.from(atob(base64), (c) => c.charCodeAt(0))

export const hex = (data: Uint8Array, separator = " ") => Array.from(data, (b) => b.toString(16).padStart(2, "0")).join(separator)

// unprintable matches the control characters other than white space. Small integers are valid UTF-8, but consist of those.
const unprintable = /(?![\t\n\r])\p{Cc}/gu

export const escaped = (text: string) => text.replace(unprintable, (c) => `\\x${c.charCodeAt(0).toString(16).padStart(2, "0")}`)

// binary returns the bytes of a field that would be unreadable or invisible as text.
export function binary(text: string | null, base64: string | undefined) {
  if (base64) return raw(base64)
  return text && (text.search(unprintable) >= 0 || text.trim() === "") ? new TextEncoder().encode(text) : undefined
}

// integer reads bytes as Kafka's serialisers write a short, an int or a long.
export const integer = (data: Uint8Array) => ([2, 4, 8].includes(data.length) ? BigInt.asIntN(8 * data.length, BigInt(`0x${hex(data, "")}`)) : undefined)

// dump prints bytes in hex, so many in a line.
export function dump(data: Uint8Array, width: number): string {
  const lines: string[] = []
  for (let i = 0; i < data.length; i += width) {
    const part = data.subarray(i, i + width)
    const letters = Array.from(part, (b) => (b >= 32 && b < 127 ? String.fromCharCode(b) : "·")).join("")
    lines.push(`${i.toString(16).padStart(6, "0")}  ${hex(part).padEnd(3 * width - 1)}  ${letters}`)
  }
  return lines.join("\n")
}

// deepest bounds the indentation, or a few brackets would become gigabytes of spaces.
const deepest = 24

// indented returns JSON with line breaks, undefined if it is none. It changes white space only: to parse and print it again would round
// large numbers, such as IDs of 64 bits, and drop keys that repeat.
export function indented(text: string): string | undefined {
  if (!/^\s*[[{]/.test(text)) return undefined
  try {
    JSON.parse(text)
  } catch {
    return undefined
  }
  let depth = 0
  const newline = () => `\n${"  ".repeat(Math.min(depth, deepest))}`
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    switch (token) {
      case "{": case "[": depth++; return token + newline()
      case "}": case "]": depth--; return newline() + token
      case ",": return token + newline()
      case ":": return ": "
    }
    return token.startsWith('"') ? token : token.replace(/\s/g, "")
  })
}
