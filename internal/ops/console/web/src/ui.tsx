import type { ComponentChildren, JSX } from "preact"
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks"
import type { Problem } from "./api"
import { count } from "./format"
import type { Listing } from "./router"

type Children = { children?: ComponentChildren }

export type Tone = "good" | "warn" | "bad" | "critical" | "info" | "quiet"

// Badge is a state in one or two words. Its colour never says more than its text.
export const Badge = ({ tone, children }: Children & { tone: Tone }) => <span class={`badge ${tone}`}>{children}</span>

// Prose shows commands in `backquotes` as code. Everything else is text.
export function Prose({ text }: { text: string }) {
  return <>{text.split("`").map((part, i) => (i % 2 ? <code key={i}>{part}</code> : part))}</>
}

export function Trouble({ problem }: { problem: Problem | undefined }) {
  if (!problem) return null
  return <p class="trouble" role="alert"><Prose text={problem.message} /></p>
}

export function Section({ title, aside, children }: Children & { title: string; aside?: ComponentChildren }) {
  return (
    <section>
      <header><h2>{title}</h2>{aside && <div class="aside">{aside}</div>}</header>
      {children}
    </section>
  )
}

// Column is minor if it is left out where there is little room, and wide if it needs a line of its own on a phone. With sort, its header selects that order.
export interface Column<T> { name: string; sort?: string; hint?: string; of: (row: T) => ComponentChildren; number?: boolean; minor?: boolean; wide?: boolean }

// Table shows each row as a card on a phone.
export function Table<T>({ columns, rows, id, empty, label, listing }: {
  columns: Column<T>[]; rows: readonly T[] | undefined; id: (row: T) => string | number; empty: ComponentChildren; label: string; listing?: Listing
}) {
  if (!rows) return <p class="empty">Loading …</p>
  if (rows.length === 0) return <p class="empty">{empty}</p>
  const kind = (c: Column<T>) => [c.number && "number", c.minor && "minor", c.wide && "wide"].filter(Boolean).join(" ")
  const order = (c: Column<T>) => (!listing || !c.sort ? undefined : listing.sort === c.sort ? "ascending" : listing.sort === `-${c.sort}` ? "descending" : "none")
  const first = (c: Column<T>) => `${c.number ? "-" : ""}${c.sort}`
  const next = (c: Column<T>) => ({ none: first(c), ascending: `-${c.sort}`, descending: `${c.sort}` })[order(c)!]
  const heading = (c: Column<T>) => (order(c) ? <button class="sort" onClick={() => listing!.set({ sort: next(c) })}>{c.name}</button> : c.name)
  return (
    <div class="scroll">
      {listing && (
        <label class="order">Sort by <select value={listing.sort} onChange={(e) => listing.set({ sort: e.currentTarget.value })}>
          {columns.filter(order).map((c) => <option key={c.name} value={order(c) === "none" ? first(c) : listing.sort}>{c.name}</option>)}
        </select></label>
      )}
      <table aria-label={label}>
        <thead><tr>{columns.map((c) => <th key={c.name} class={kind(c)} scope="col" title={c.hint} aria-sort={order(c)}>{heading(c)}</th>)}</tr></thead>
        <tbody>
          {rows.map((row) => <tr key={id(row)}>{columns.map((c) => <td key={c.name} class={kind(c)} data-name={c.name}>{c.of(row)}</td>)}</tr>)}
        </tbody>
      </table>
    </div>
  )
}

// Meter shows how much of something is used.
export function Meter({ part, of, tone, label }: { part: number; of: number; tone: Tone; label: string }) {
  const percent = of > 0 ? Math.min(100, (100 * part) / of) : 0
  return (
    <span class="meter" role="img" aria-label={label} title={label}>
      <span class={tone} style={{ width: `${percent}%` }} />
    </span>
  )
}

// pageSize is that of the API.
const pageSize = 50

export const paged = <T,>(all: T[], from: number) => all.slice(from, from + pageSize)

export function Pager({ from, total, move }: { from: number; total: number; move: (to: number) => void }) {
  useEffect(() => { if (from > 0 && from >= total) move(0) }, [from, total]) // what was on this page is gone
  if (total <= pageSize && from === 0) return null
  return (
    <p class="pager">
      <button class="small" disabled={from === 0} onClick={() => move(Math.max(0, from - pageSize))}>Previous</button>
      {count(from + 1)} to {count(Math.min(from + pageSize, total))} of {count(total)}
      <button class="small" disabled={from + pageSize >= total} onClick={() => move(from + pageSize)}>Next</button>
    </p>
  )
}

// Search is reached by the key "/".
export function Search({ label, listing }: { label: string; listing: Pick<Listing, "search" | "find"> }) {
  const box = useRef<HTMLInputElement>(null)
  useEffect(() => {
    const reach = (e: KeyboardEvent) => {
      if (e.key !== "/" || e.ctrlKey || e.metaKey || (e.target as Element).closest("input, textarea, select, dialog")) return
      e.preventDefault()
      box.current?.focus()
    }
    document.addEventListener("keydown", reach)
    return () => document.removeEventListener("keydown", reach)
  }, [])
  return <input ref={box} type="search" placeholder={label} aria-label={label} aria-keyshortcuts="/" value={listing.search} onInput={(e) => listing.find(e.currentTarget.value)} />
}

// Kinds filters a list.
export function Kinds({ kinds, listing }: { kinds: Record<string, string>; listing: Listing }) {
  return (
    <span class="tabs" role="group" aria-label="Kind">
      {Object.entries({ "": "All", ...kinds }).map(([kind, name]) => <button key={kind} class="small" aria-pressed={listing.kind === kind} onClick={() => listing.set({ kind })}>{name}</button>)}
    </span>
  )
}

// useForm keeps what is typed. The second result makes the handler of a field.
export function useForm<T extends Record<string, string>>(first: T) {
  const [form, setForm] = useState(first)
  return [form, (field: keyof T) => ({ currentTarget: { value } }: { currentTarget: { value: string } }) => setForm((old) => ({ ...old, [field]: value }))] as const
}

type FieldProps = { label: string; hint?: string } & JSX.IntrinsicElements["input"]

export function Field({ label, hint, ...input }: FieldProps) {
  return <label class="field"><span>{label}</span><input autocomplete="off" autocapitalize="off" spellcheck={false} {...input} />{hint && <small>{hint}</small>}</label>
}

const nameRule = "Letters, digits, dot, underscore and hyphen."

export const NameField = (field: FieldProps) => <Field required maxLength={249} pattern="[A-Za-z0-9._\-]+" title={nameRule} hint={nameRule} {...field} />

// Dialog asks for something and keeps what went wrong in sight. Without run it only tells something.
export function Dialog({ title, action, dismiss = "Cancel", danger, ready = true, close, run, children }: Children & {
  title: string; action: string; dismiss?: string; danger?: boolean; ready?: boolean; close: () => void; run?: (closed: AbortSignal) => Promise<void>
}) {
  const box = useRef<HTMLDialogElement>(null)
  const [problem, setProblem] = useState<Problem>()
  const [busy, setBusy] = useState(false)
  const [closed] = useState(() => new AbortController())
  useLayoutEffect(() => {
    const dialog = box.current!
    dialog.showModal()
    return () => {
      closed.abort()
      dialog.close() // which gives the focus back to the button that opened it
    }
  }, [])
  const submit = async (e: Event) => {
    e.preventDefault()
    if (busy) return
    setBusy(true)
    setProblem(undefined)
    try {
      await run?.(closed.signal)
      if (!closed.signal.aborted) close()
    } catch (e) {
      setProblem(e as Problem)
      setBusy(false)
    }
  }
  return (
    <dialog ref={box} onClose={(e) => e.currentTarget.isConnected && close()} aria-label={title}>
      <form onSubmit={submit}>
        <h2>{title}</h2>
        {children}
        <Trouble problem={problem} />
        <footer>
          {run && <button type="button" disabled={busy} onClick={close}>{dismiss}</button>}
          <button type="submit" class={danger ? "danger" : "main"} disabled={!ready} aria-disabled={busy}>{busy ? "Working …" : action}</button>
        </footer>
      </form>
    </dialog>
  )
}
