// The dialogs that create a subscription and edit the policy of a work queue.
import { useState } from "preact/hooks"
import { ask, topicAPI, type Policy, type SubscriptionView } from "../api"
import { Dialog, Field, NameField, useForm } from "../ui"

// usePolicy returns the fields of a policy, and what has been entered. An empty field takes its default.
function usePolicy(first: Policy | null) {
  const seconds = (ms = 0) => (ms ? String(ms / 1000) : "")
  const millis = (text: string) => Math.round(Number(text) * 1000)
  const [ordered, setOrdered] = useState(first?.ordered ?? false)
  const [form, set] = useForm({
    lease: seconds(first?.lease_ms), attempts: String(first?.max_attempts || ""), minDelay: seconds(first?.min_delay_ms), maxDelay: seconds(first?.max_delay_ms),
    deadLetters: first?.dead_letter_topic ?? "", keys: first?.key_pattern ?? "",
  })
  const policy: Policy = {
    lease_ms: millis(form.lease), ordered, max_attempts: Number(form.attempts), min_delay_ms: millis(form.minDelay), max_delay_ms: millis(form.maxDelay),
    dead_letter_topic: form.deadLetters.trim() || ":default", key_pattern: form.keys,
  }
  const fields = (
    <>
      <div class="pair">
        <Field label="Lease (seconds)" type="number" min={0.1} max={3600} step="any" placeholder="30" value={form.lease} onInput={set("lease")} />
        <Field label="Maximum attempts" type="number" min={1} placeholder="unlimited" value={form.attempts} onInput={set("attempts")} />
        <Field label="First retry delay (seconds)" type="number" min={0.001} step="any" placeholder="1" value={form.minDelay} onInput={set("minDelay")} />
        <Field label="Longest retry delay (seconds)" type="number" min={0.001} step="any" placeholder="600" value={form.maxDelay} onInput={set("maxDelay")} />
        <Field label="Dead-letter topic" placeholder="TOPIC.dead" value={form.deadLetters} onInput={set("deadLetters")} />
        <Field label="Key pattern" placeholder="all keys" value={form.keys} onInput={set("keys")} />
      </div>
      <label class="check"><input type="checkbox" checked={ordered} onChange={(e) => setOrdered(e.currentTarget.checked)} /> Ordered: deliver the messages of a key one at a time</label>
      {policy.dead_letter_topic === ":drop" && <p class="notice">A message is dropped when it is rejected, or after its last attempt.</p>}
      {form.keys && form.keys !== first?.key_pattern && <p class="notice">Messages with other keys count as done, and a later pattern does not bring them back.</p>}
    </>
  )
  return { policy, fields }
}

export function EditPolicy({ of, close, done }: { of: SubscriptionView; close: () => void; done: (outcome: string) => void }) {
  const { policy, fields } = usePolicy(of.policy)
  return (
    <Dialog title={`Policy of ${of.subscription}`} action="Save" close={close} run={async () => {
      await ask("PUT", `${topicAPI(of.topic)}/subscriptions/${encodeURIComponent(of.subscription)}`, policy)
      done("The policy was saved.")
    }}>
      {fields}
      <small>A worker that starts with a policy of its own changes the fields that it sets.</small>
    </Dialog>
  )
}

export function NewSubscription({ topic, compacted, close, done }: { topic: string; compacted: boolean; close: () => void; done: () => void }) {
  const [form, set] = useForm({ name: "", from: "start" })
  const [shared, setShared] = useState(false)
  const { policy, fields } = usePolicy(null)
  return (
    <Dialog title={`New subscription on ${topic}`} action="Create" close={close} run={() => ask("POST", `${topicAPI(topic)}/subscriptions`, { ...form, ...(shared && { policy }) }).then(done)}>
      <NameField label="Name" value={form.name} onInput={set("name")} />
      <label class="field">
        <span>Start with</span>
        <select value={form.from} onChange={set("from")}><option value="start">the oldest record</option><option value="end">the next new record</option></select>
      </label>
      {!compacted && <label class="check"><input type="checkbox" checked={shared} onChange={(e) => setShared(e.currentTarget.checked)} /> Shared: a work queue with leases and retries</label>}
      {shared && fields}
    </Dialog>
  )
}
