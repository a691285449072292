import type { ComponentChildren } from "preact"
import { useLayoutEffect, useState } from "preact/hooks"
import { query } from "./api"

const moved = "moved"

// go shows another page, and has the keyboard and screen readers go on there.
export function go(to: string) {
  const path = location.pathname
  history.pushState(null, "", to)
  window.dispatchEvent(new Event(moved))
  if (location.pathname === path) return
  window.scrollTo(0, 0)
  document.getElementById("page")?.focus({ preventScroll: true })
}

export function useAddress(): URL {
  const [address, setAddress] = useState(location.href)
  useLayoutEffect(() => {
    const follow = () => setAddress(location.href)
    window.addEventListener("popstate", follow)
    window.addEventListener(moved, follow)
    return () => {
      window.removeEventListener("popstate", follow)
      window.removeEventListener(moved, follow)
    }
  }, [])
  return new URL(address)
}

interface Selection { search: string; from: number; sort: string; kind: string }

export interface Listing extends Selection {
  params: Selection & Record<string, string | number>
  find: (search: string) => void; move: (from: number) => void; set: (change: Partial<Selection>) => void
}

// useListing keeps the search, filter, order and page of a list in the address, so that links and the back button restore them.
export function useListing(defaultSort = ""): Listing {
  const address = useAddress().searchParams
  const set = (change: Partial<Selection>) => {
    history.replaceState(null, "", location.pathname + query({ ...Object.fromEntries(new URLSearchParams(location.search)), ...change, from: change.from || undefined }))
    window.dispatchEvent(new Event(moved))
  }
  const params = {
    search: address.get("search") ?? "", from: Math.max(0, parseInt(address.get("from") ?? "") || 0), sort: address.get("sort") ?? defaultSort, kind: address.get("kind") ?? "",
  }
  return { ...params, params, set, find: (search) => set({ search }), move: (from) => set({ from }) }
}

// Link is a link within the console. With a modifier key it is one like any other.
export function Link({ to, current, children }: { to: string; current?: boolean; children?: ComponentChildren }) {
  return (
    <a href={to} aria-current={current ? "page" : undefined} onClick={(e) => {
      if (e.ctrlKey || e.metaKey || e.shiftKey || e.button !== 0) return
      e.preventDefault()
      go(to)
    }}>{children}</a>
  )
}

export const topicPath = (name: string, view: Record<string, string> = {}) => `/topics/${encodeURIComponent(name)}${query(view)}`

export const subscriptionPath = (s: { topic: string; subscription: string; group?: boolean }) =>
  `/subscriptions/${encodeURIComponent(s.topic)}${query({ name: s.subscription, group: s.group })}`

// identityPath leads to the first of a client's identities, and from a member of a fleet to the fleet.
export const identityPath = (name: string) => `/access/${encodeURIComponent(name.split(/[:,]/)[0]!)}`

// decoded is a part of a path as text, or as it is if it is none.
export function decoded(part: string): string {
  try {
    return decodeURIComponent(part)
  } catch {
    return part
  }
}
