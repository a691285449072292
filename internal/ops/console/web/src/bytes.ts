// The forms in which keys, headers and values are shown.

export const raw = (base64: string) => Uint8Array.from(atob(base64), (c) => c.charCodeAt(0))

const codes = (data: Uint8Array) => Array.from(data, (b) => b.toString(16).padStart(2, "0")).join(" ")

// line is text as it is, and the beginning of other bytes in hex.
export const line = (text: string | null, base64: string | undefined) => text ?? (base64 ? codes(raw(base64.slice(0, 400))) : "")

// dump prints bytes in hex, so many in a line.
export function dump(data: Uint8Array, width: number): string {
  const lines: string[] = []
  for (let i = 0; i < data.length; i += width) {
    const part = data.subarray(i, i + width)
    const letters = Array.from(part, (b) => (b >= 32 && b < 127 ? String.fromCharCode(b) : "·")).join("")
    lines.push(`${i.toString(16).padStart(6, "0")}  ${codes(part).padEnd(3 * width - 1)}  ${letters}`)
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
