import { ask, topicAPI, type TopicView } from "../api"
import { Dialog, Field, useForm } from "../ui"

type Receipt = { partition: number; offset: number }

export function Publish({ topic, close, done }: { topic: TopicView; close: () => void; done: (at: Receipt) => void }) {
  const [form, set] = useForm({ key: "", partition: "", value: "", headers: "" })
  return (
    <Dialog title="Publish a message" action="Publish" close={close} run={async () => {
      const headers = form.headers.split("\n").filter((line) => line.trim()).map((line) => {
        const [, name, value] = /^\s*([^:\s][^:]*?)\s*: ?(.*)$/.exec(line) ?? []
        if (name === undefined) throw new Error(`"${line}" is not a valid header: use name: value`)
        return { name, value }
      })
      done(await ask("POST", `${topicAPI(topic.name)}/records`, { value: form.value, key: form.key || undefined, partition: form.partition ? Number(form.partition) : undefined, headers }))
    }}>
      <p class="todo">Every subscription of the topic receives it, like any other message.{topic.compacted && " It replaces the value of its key."}</p>
      <div class="pair">
        <Field label="Key" value={form.key} onInput={set("key")} placeholder={topic.compacted ? "" : "none"} required={topic.compacted} />
        {!topic.compacted && <Field label="Partition" type="number" min={0} max={topic.partitions - 1} value={form.partition} onInput={set("partition")} placeholder="by key" />}
      </div>
      <label class="field"><span>Value</span><textarea rows={6} value={form.value} spellcheck={false} onInput={set("value")} /></label>
      <label class="field"><span>Headers</span><textarea rows={2} value={form.headers} spellcheck={false} placeholder="name: value" onInput={set("headers")} /></label>
    </Dialog>
  )
}
