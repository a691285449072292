import { createContext } from "preact"
import { useCallback, useContext, useEffect, useRef, useState } from "preact/hooks"
import { get, Problem, query, type Identity, type Permissions } from "./api"

// every is how often a page asks. With the half second that a dead broker is waited for, what it says is true within two seconds.
const every = 700

// seldom is how often it asks for what somebody may not see, and for what hardly ever changes.
export const seldom = 5000

// late is after how long without an answer a page says that it is out of date.
const late = 4000

export interface Live<T> { data: T | undefined; problem: Problem | undefined; again: () => void }

const resource = (path: string | undefined) => path?.split("?")[0]

// useLive keeps an answer up to date while the page is visible. Without a path it asks nothing. While only the query changes, as somebody
// types, the last answer stays until there is a new one.
export function useLive<T>(path: string | undefined, pause = every): Live<T> {
  const [state, setState] = useState<{ of?: string | undefined; data?: T | undefined; problem?: Problem }>({})
  const kick = useRef<() => void>(() => {})
  useEffect(() => {
    if (!path) return
    const of = resource(path)
    const over = new AbortController()
    const fail = (problem: Problem) => setState((old) => {
      const gone = old.of !== of || problem.status === 403 || problem.status === 404
      return { of, data: gone ? undefined : old.data, problem }
    })
    let timer = 0
    let busy = false
    let next = 0
    const look = async () => {
      next = 0
      if (busy || document.hidden) return
      busy = true
      next = performance.now() + pause
      window.clearTimeout(timer)
      timer = window.setTimeout(() => fail(new Problem(0, "late", "The cluster is responding slowly: this page is out of date.")), late)
      try {
        setState({ of, data: await get<T>(path, over.signal) })
      } catch (e) {
        if (over.signal.aborted) return
        const problem = e instanceof Problem ? e : new Problem(0, "internal", String(e))
        fail(problem)
        if (problem.status === 403) next += seldom
        if (problem.status === 401) window.dispatchEvent(new Event("logged-out"))
      }
      busy = false
      window.clearTimeout(timer)
      if (!over.signal.aborted) timer = window.setTimeout(look, Math.max(50, next - performance.now()))
    }
    kick.current = () => void look()
    void look()
    document.addEventListener("visibilitychange", look)
    return () => {
      over.abort()
      kick.current = () => {}
      window.clearTimeout(timer)
      document.removeEventListener("visibilitychange", look)
    }
  }, [path, pause])
  const again = useCallback(() => kick.current(), [])
  const current = path !== undefined && state.of === resource(path)
  return { data: current ? state.data : undefined, problem: current ? state.problem : undefined, again }
}

// Who is the one who looks at the pages.
export const Who = createContext<Identity>({ identity: "", access_control: true, administers: false, observes: false, alarms: false, handles_alarms: false, guest: true, managed: [] })

export const useWho = () => useContext(Who)

// usePermissions returns what the user may do with a topic and a subscription, or undefined until that is known.
export const usePermissions = (topic: string, subscription?: string) => useLive<Permissions>(`permissions${query({ topic, subscription })}`, seldom).data

// useOnce makes a request that is too costly to poll. It repeats it when key changes or again is called, and never returns the answer to an earlier one.
export function useOnce<T>(key: string | undefined, request: (signal: AbortSignal) => Promise<T> = (signal) => get<T>(key!, signal)): Live<T> {
  const [round, setRound] = useState(0)
  const [state, setState] = useState<{ of: string; data?: T; problem?: Problem }>()
  const of = `${round} ${key}`
  useEffect(() => {
    if (key === undefined) return
    const over = new AbortController()
    request(over.signal).then((data) => over.signal.aborted || setState({ of, data }), (problem: Problem) => over.signal.aborted || setState({ of, problem }))
    return () => over.abort()
  }, [of])
  const current = state?.of === of ? state : undefined
  return { data: current?.data, problem: current?.problem, again: () => setRound((n) => n + 1) }
}
