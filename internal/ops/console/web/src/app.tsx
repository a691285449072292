import { render } from "preact"
import { useEffect, useState } from "preact/hooks"
import { ask, get, Problem, type Alarm, type Broker, type Identity, type Overview } from "./api"
import { seldom, useLive, useWho, Who, type Live } from "./live"
import { Login } from "./login"
import { AccessPage } from "./pages/access"
import { AlarmsPage, open } from "./pages/alarms"
import { ClientsPage } from "./pages/clients"
import { severityTones } from "./pages/health"
import { MQTTPage } from "./pages/mqtt"
import { OverviewPage } from "./pages/overview"
import { QuotaPage } from "./pages/quota"
import { SubscriptionPage } from "./pages/subscription"
import { SubscriptionsPage } from "./pages/subscriptions"
import { TopicPage } from "./pages/topic"
import { TopicsPage } from "./pages/topics"
import { TransactionsPage } from "./pages/transactions"
import { decoded, Link, useAddress } from "./router"
import { Badge } from "./ui"

// places are the pages; some are for those alone who observe the cluster.
const places = [
  { to: "/", name: "Overview", observers: true }, { to: "/alarms", name: "Alarms" }, { to: "/topics", name: "Topics" },
  { to: "/subscriptions", name: "Subscriptions" }, { to: "/transactions", name: "Transactions" },
  { to: "/clients", name: "Clients", observers: true }, { to: "/mqtt", name: "MQTT sessions", observers: true }, { to: "/access", name: "Access" },
]

// Judging the health takes a look at every partition, so pages that show only its badge ask this seldom.
const badgeEvery = 30_000

function Shell({ first, leave }: { first: Identity; leave: () => void }) {
  const session = useLive<Identity>("session", seldom)
  const who = session.data ?? first
  const asked = useAddress().pathname.replace(/(.)\/$/, "$1")
  const path = asked === "/" && !who.observes ? "/topics" : asked
  const watching = who.observes && (path === "/" || path === "/alarms")
  const live = useLive<Overview>(who.observes ? "overview" : undefined, watching ? undefined : badgeEvery)
  const alarms = useLive<{ alarms: Alarm[] }>(who.alarms || path === "/alarms" ? "alarms" : undefined)
  const standing = alarms.problem ? [] : open(alarms.data?.alarms ?? []) // the worst first
  const { data } = live
  const problem = watching ? live.problem : session.problem
  const worst = data?.status === "healthy" ? undefined : data?.causes[0]?.severity
  const title = places.find((p) => p.to === path)?.name ?? decoded(path.split("/").pop() ?? "")
  useEffect(() => { document.title = `${title} · ${data?.cluster || "Trunkline"}` }, [title, data?.cluster])
  return (
    <Who.Provider value={who}>
      <a class="skip" href="#page">Skip to content</a>
      <nav aria-label="Pages">
        <div class="brand">
          <img src="/icon.svg" alt="" width="22" height="22" />
          <strong>{data?.cluster || "Trunkline"}</strong>
          {problem ? <Badge tone="bad">not responding</Badge> : data && <Badge tone={worst ? severityTones[worst] : "good"}>{worst ?? "healthy"}</Badge>}
        </div>
        <ul>
          {places.filter((p) => (who.observes || !p.observers) && (p.to !== "/mqtt" || data?.mqtt)).map(({ to, name }) => (
            <li key={to}>
              <Link to={to} current={to === path || path.startsWith(`${to}/`)}>{name}{to === "/alarms" && standing[0] && <> <Badge tone={severityTones[standing[0].severity]}>{standing.length}</Badge></>}</Link>
            </li>
          ))}
        </ul>
        <div class="who">
          {who.identity && <span title="Your identity">{who.identity}</span>}
          {!who.guest && <button class="plain" onClick={leave}>Log out</button>}
        </div>
      </nav>
      <main id="page" tabIndex={-1} class={problem ? "stale" : ""}>
        {problem && (
          <p class="trouble outage" role="alert">
            {problem.message}{data && watching && ` Showing data from ${new Date(data.time).toLocaleTimeString()}.`}
            {data && problem.status === 0 && <Elsewhere brokers={data.brokers} />}
          </p>
        )}
        <Page path={path} live={live} alarms={alarms} />
      </main>
    </Who.Provider>
  )
}

// Elsewhere leads to the consoles of the other brokers.
function Elsewhere({ brokers }: { brokers: Broker[] }) {
  const others = brokers.filter((b) => b.answers && b.admin && b.admin !== location.host)
  if (others.length === 0) return null
  return <> Try the console of {others.map((b, i) => <>{i > 0 && ", "}<a href={`${location.protocol}//${b.admin}${location.pathname}`}>broker {b.id}</a></>)}.</>
}

function Page({ path, live, alarms }: { path: string; live: Live<Overview>; alarms: Live<{ alarms: Alarm[] }> }) {
  const who = useWho()
  const [, place, name] = path.split("/")
  switch (place) {
    case "": return <OverviewPage live={live} />
    case "alarms": return <AlarmsPage live={alarms} watched={!live.data || live.data.brokers.some((b) => b.leads_metadata)} />
    case "topics": return name ? <TopicPage key={name} name={decoded(name)} /> : <TopicsPage />
    case "subscriptions": return name ? <SubscriptionPage key={name + location.search} topic={decoded(name)} /> : <SubscriptionsPage />
    case "transactions": return <TransactionsPage />
    case "clients": return <ClientsPage />
    case "mqtt": return <MQTTPage />
    case "access": return name ? <QuotaPage key={name} name={decoded(name)} /> : <AccessPage />
  }
  return <><h1>No such page</h1><p><Link to="/">Go to the {who.observes ? "overview" : "topics"}</Link></p></>
}

function App() {
  const [who, setWho] = useState<Identity>()
  const [problem, setProblem] = useState<Problem>()
  const enter = () => get<Identity>("session").then((id) => { setWho(id); setProblem(undefined) }, (e: Problem) => { setWho(undefined); setProblem(e) })
  useEffect(() => {
    // `trunkline console` prints an address with a token, which is not to stay in the history.
    const token = new URLSearchParams(location.hash.slice(1)).get("token")
    if (token) history.replaceState(null, "", location.pathname)
    void (token ? ask("POST", "session", { token }).catch(() => {}).then(enter) : enter())
    window.addEventListener("logged-out", enter)
    return () => window.removeEventListener("logged-out", enter)
  }, [])
  if (who) return <Shell key={who.identity} first={who} leave={() => void ask("DELETE", "session").then(enter, enter)} />
  return problem ? <Login problem={problem} enter={enter} /> : null
}

render(<App />, document.body)
