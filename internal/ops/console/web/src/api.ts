// The JSON API of openapi.yaml, as far as the pages use it.

export interface Identity {
  identity: string; access_control: boolean; administers: boolean; observes: boolean; alarms: boolean; handles_alarms: boolean; guest: boolean; managed: string[]
}

export interface Permissions { publish: boolean; read: boolean; consume: boolean; manage: boolean }

export interface Cause extends Condition { consequences?: Condition[] }

export interface Sample { time_ms: number; records_s: number; bytes_in_s: number; bytes: number; lag: number }

export interface Traffic {
  records_in_s: number | null; bytes_in_s: number | null; records_out_s: number | null; publish_p50_ms: number | null; publish_p99_ms: number | null
}

export interface Budget { name: string; unit: string; limit: number; used: number; waiting: number; largest: string; largest_used: number }

export interface OverloadStatus {
  cause: string; duration_ms: number; class: number; reduce_percent: number; delay_ms: number
  held_back: { account: string; class: number; bytes: number; wait_ms: number }[]; held_back_total: number
}

export interface Broker extends Traffic {
  id: number; listen: string; admin: string; zone: string; state: "active" | "drained" | "leaving"; answers: boolean; error?: string; version: string
  uptime_ms: number; leads: number; replicas: number; clients: number; disk_free: number; disk_total: number; leads_metadata: boolean; overload?: OverloadStatus
  needed_for_majority: boolean; budgets?: Budget[]
}

export interface Overview extends Traffic {
  time: string; cluster: string; status: "healthy" | "warning" | "critical"; causes: Cause[]; brokers: Broker[]
  topics: number; partitions: number; internal_partitions: number; clients: number; mqtt: boolean
  archive?: Archive; last_recovery?: { time: string; lost_since?: string }
}

export interface Archive { url: string; site: string; cut_time?: string; lag_ms: number; retained_bytes: number; error?: string; standbys?: Standby[] }

export interface Standby { site: string; broker: number; lag_ms: number; silent: boolean; error?: string }

export interface Moves {
  moves: { id: number; text: string; reason: string; step: string; bytes: number; bytes_copied: number; since_ms: number }[]
  next: { text: string; reason: string }[]; left_out: number; notes: string[]
}

export interface Quarter {
  start: string; suspect: boolean; missing_brokers?: number[]; published: number; published_bytes: number; refused: number; slow: number
  delivered: number; redelivered: number; failed: number; lag: number; takeovers: number
}

export interface Topic {
  name: string; partitions: number; replicas: number; retention_ms: number; retention_bytes: number; segment_bytes: number; queue_retention: boolean
  leaderless: number; degraded: number; records: number; bytes: number; records_in_s: number | null; bytes_in_s: number | null
  compacted: boolean; keys: number; key_bytes: number; compaction_lag_ms: number; tombstone_retention_ms: number
  log_compaction: boolean; strict_partitioning: boolean; segment_ms: number; kafka_settings: string
}

export interface Partition {
  partition: number; leader: number; start: number; next: number; bytes: number; records_in_s: number | null; keys: number; key_bytes: number
  replicas: { broker: number; behind: number; error?: string }[]
}

export interface Queue { ready: number; scheduled: number; running: number; delayed: number; unsent_letters: number; parked_keys: number; most_attempts: number }

export interface Subscription {
  topic: string; subscription: string; shared: boolean; group?: boolean; lag: number; oldest_ms: number; consumers: string[]; consumer_count: number
  queue: Queue | null; done_in_s: number | null; dead_letter_topic: string; dead_letters: number | null; owner?: string
}

export interface Subscriptions { total: number; subscriptions: Subscription[]; incomplete_topics: string[] }

export interface Cursor { partition: number; cursor: number; lag: number; oldest_ms: number; consumer: string }

export interface Policy {
  lease_ms: number; ordered: boolean; max_attempts: number; min_delay_ms: number; max_delay_ms: number; dead_letter_topic: string; key_pattern: string
}

export interface SubscriptionView extends Subscription { partitions?: Cursor[]; total_partitions: number; incomplete: boolean; policy: Policy | null }

export interface SeekResult { partitions: number; skipped: number; replayed: number }

export interface Highlights { busiest: Topic[]; behind: Subscription[]; dead_letters: Subscription[] }

export interface ReasonGroup {
  id: string; topic: string; subscription: string; outcome: string; reason: string; count: number; resendable: number; first: string; last: string
}

export interface DeadLetter extends Message { group: string; topic: string; resendable: boolean }

export interface DeadLetters {
  total: number; resendable: number; origins: string[]; groups: ReasonGroup[]; omitted_groups: number; letters: DeadLetter[]; scope: string; next: string
}

export interface TopicView extends Topic { partition_list: Partition[] }

export interface Header { name: string; value: string | null; value_base64?: string }

// KeyAndValue is what a message and the entry of a key have in common.
export interface KeyAndValue { key: string | null; key_base64?: string; value: string | null; value_base64?: string; bytes: number; cut: boolean }

export interface Message extends KeyAndValue {
  id: string; partition: number; offset: number; appended: string; time_ms: number; deleted?: boolean; headers: Header[]; producer: string; sequence: number
  deliver_at?: string; expires_at?: string
}

// MessageStatus describes a message in one shared subscription. It has a priority until the message has ended.
export interface MessageStatus {
  subscription: string; state: string; deliver_at?: string; expires_at?: string; priority?: number; attempts: number
  outcome?: string; ended_at?: string; reason?: string; error?: string
}

// Trace has a message in each subscription, followed by its forwards and dead letters.
export interface Trace { id: string; appended_at?: string; steps: (MessageStatus & { topic: string; id: string })[] }

export interface Key { id: string; key: string | null; key_base64?: string; cut: boolean }

export interface Entry extends KeyAndValue { revision: number; written: string; expires?: string; session: boolean }

export interface StoredObject { name: string; bytes: number; sha256: string; written: string; expires?: string }

export interface Messages { records: Message[]; next: string; looked: number; looked_bytes: number; stopped?: "time" | "bytes"; leaderless: number[] }

export type Severity = "critical" | "major" | "minor" | "warning"

export interface Condition { resource: string; type: string; severity: Severity; text: string; to_do?: string }

export interface Mark { by: string; time: string; comment?: string }

export interface Alarm extends Condition {
  id: string; consequences?: Condition[]; raised: string; cleared?: string; returns?: number; acknowledged?: Mark; shelved?: Mark & { until: string }
}

export interface AlarmEvent { event: string; time: string; by?: string; comment?: string; alarm: Alarm }

export interface Transaction {
  id: string; protocol: "native" | "kafka"; state: "ongoing" | "committing" | "aborting"; owner: string; client: string; age_ms: number; timeout_ms: number
  partitions: { topic: string; topic_id: number; partition: number }[]; total_partitions: number
}

export interface Transactions { total: number; transactions: Transaction[]; unavailable: number[]; omitted: number }

export interface MQTTSession { id: string; owner: string; connected: boolean; broker: number; since: string; age_ms: number; expiry_ms: number }

export interface MQTTSessions { sessions: MQTTSession[]; unavailable: number[] }

export interface MQTTSessionDetails extends MQTTSession {
  will: { topic: string; key: string; delay_ms: number; due: string | null } | null; live: boolean; unacknowledged: number
  subscriptions: { filter: string; qos: number }[]; topics: { topic: string; measured: boolean; behind: number; removed: number }[]
}

export interface Connection {
  broker: number; number: number; name: string; identity: string; credential: string; address: string; transport: string; connected_ms: number
  protocol: "native" | "kafka" | "mqtt" | ""; published_bytes: number; delivered_bytes: number
  producing: number; consuming: number; mqtt: boolean; consumers: { topic: string; subscription: string; name: string }[]
}

export interface Clients {
  clients: Connection[]
  producers: { name: string; opened_ms: number }[]
  total: number; total_producers: number; errors: string[]
}

export interface Rule { role: string; topics: string; subscription: string; key_prefix?: string; key_pattern?: string; reply_prefix?: string }

export interface Priorities { default: number | null; most_urgent: number | null }

// Holder is an identity with its rules and credentials.
export interface Holder {
  name: string; owner: string; suspended: boolean; rules: Rule[]; priorities: Priorities; quota: Quota
  suspended_members?: string[]
  credentials: { name: string; proof: string; match: string; expires: string | null }[]
}

export interface Quota {
  bytes_per_second: number; records_per_second: number; connections: number; partitions: number; stored_bytes: number
  publish_bytes_per_second?: number; consume_bytes_per_second?: number
}

export interface Usage {
  broker: number; connections: number; bytes_in_s: number | null; records_in_s: number | null; bytes_out_s: number | null
  partitions: number; stored_bytes: number; reached: (keyof Quota)[]
}

export interface Access { on: boolean; total: number; identities: Holder[] }

export interface Verdict { identity: string; allowed: boolean; reason: string; access_control: boolean }

// Problem is an answer that is an error.
export class Problem extends Error {
  constructor(readonly status: number, readonly code: string, text: string) { super(text) }
}

// ask sends a request. The header tells the console that its own page sends it: other sites cannot.
export async function ask<T>(method: string, path: string, body?: unknown, signal?: AbortSignal): Promise<T> {
  const init: RequestInit = { method, headers: { "X-Trunkline-Console": "1" }, credentials: "same-origin", cache: "no-store" }
  if (body !== undefined) init.body = JSON.stringify(body)
  if (signal) init.signal = signal
  let answer: Response
  let text: string
  try {
    answer = await fetch(`/api/v1/${path}`, init)
    text = await answer.text()
  } catch (e) {
    if (signal?.aborted) throw e
    throw new Problem(0, "unreachable", "The broker that serves this page is not responding.")
  }
  let out: unknown
  try {
    out = JSON.parse(text)
  } catch { // as from a proxy
    throw new Problem(answer.ok ? 0 : answer.status, "internal", `The response is not JSON (HTTP ${answer.status}).`)
  }
  if (answer.ok) return out as T
  const { code, error } = out as { error: string; code: string }
  throw new Problem(answer.status, code, error)
}

export const get = <T>(path: string, signal?: AbortSignal) => ask<T>("GET", path, undefined, signal)

// query joins parameters that have a value.
export function query(of: Record<string, string | number | boolean | undefined>): string {
  const q = new URLSearchParams()
  for (const [name, value] of Object.entries(of)) if (value !== undefined && value !== "" && value !== false) q.set(name, String(value))
  const text = q.toString()
  return text && `?${text}`
}

export const topicAPI = (name: string) => `topics/${encodeURIComponent(name)}`
