import { query, topicAPI, type Overview, type Sample, type Subscription, type Topic, type Traffic } from "../api"
import { Chart } from "../chart"
import { bytes, latency, rate, short } from "../format"
import { seldom, useLive } from "../live"

const useSamples = <T,>(path: string) => useLive<{ samples: T[] }>(path, seldom).data?.samples ?? []

export function ClusterHistory({ now }: { now: Overview }) {
  const samples = useSamples<Traffic & { time_ms: number }>("history")
  const series = (name: string, field: keyof Traffic) => ({ name, of: (t: Traffic) => t[field], now: now[field] })
  const missing = now.brokers.filter((b) => !b.answers).map((b) => b.id).join(", ")
  return (
    <div class="charts">
      <Chart title="Records per second" samples={samples} print={rate} series={[series("Published", "records_in_s"), series("Delivered", "records_out_s")]}
        note={missing ? `without broker ${missing}` : now.bytes_in_s === null ? "" : `${bytes(now.bytes_in_s)}/s published`} />
      <Chart title="Publish latency" samples={samples} print={latency} series={[series("Median", "publish_p50_ms"), series("99th percentile", "publish_p99_ms")]}
        note="in the broker, with replication" />
    </div>
  )
}

export function TopicHistory({ topic }: { topic: Topic }) {
  const samples = useSamples<Sample>(`${topicAPI(topic.name)}/history`)
  return (
    <div class="charts">
      <Chart title="Rate" samples={samples} print={rate} series={[{ name: "Records/s", of: (s) => s.records_s, now: topic.records_in_s }]} />
      <Chart title="Size" samples={samples} print={bytes} unit={1024} series={[{ name: "One replica", of: (s) => s.bytes, now: topic.bytes }]} />
      <Chart title="Lag" samples={samples} print={short} series={[{ name: "All subscriptions", of: (s) => s.lag }]} />
    </div>
  )
}

export function SubscriptionHistory({ of }: { of: Subscription }) {
  const path = `${topicAPI(of.topic)}/history`
  const samples = useSamples<Sample>(path + query({ subscription: of.subscription, group: of.group }))
  const topic = new Map(useSamples<Sample>(path).map((s) => [s.time_ms, s]))
  return (
    <div class="charts">
      <Chart title="Lag" samples={samples} print={short} series={[{ name: "Messages", of: (s) => s.lag, now: of.lag }]} />
      <Chart title="Rate" samples={samples} print={rate}
        series={[{ name: "Done/s", of: (s) => s.records_s, now: of.done_in_s }, { name: "Published/s", of: (s) => topic.get(s.time_ms)?.records_s ?? null }]} />
      <Chart title="Size" samples={samples} print={bytes} unit={1024} series={[{ name: "Of the topic", of: (s) => topic.get(s.time_ms)?.bytes ?? null }]} />
    </div>
  )
}
