import { useEffect, useState } from "preact/hooks"
import { ask, Problem, query } from "./api"
import { useOnce } from "./live"
import { Field, Prose, Trouble } from "./ui"

// The browser decides whether this applies, because only it knows whether a proxy or a tunnel protects the connection.
const plainHTTP = "This page uses plain HTTP, so anyone on the network can read your login and your session. Set `admin_tls: true` on the brokers, or run `trunkline console` on your own machine."

// Login offers the identity provider and asks for a password or a token, or says why the console is closed.
export function Login({ problem, enter }: { problem: Problem; enter: () => Promise<void> }) {
  const [user, setUser] = useState("")
  const [token, setToken] = useState("")
  const [wrong, setWrong] = useState<Problem>()
  const [busy, setBusy] = useState(false)
  const options = useOnce<{ provider: boolean; error?: string }>(problem.status === 0 ? undefined : "login").data
  const submit = async (e: Event) => {
    e.preventDefault()
    setBusy(true)
    setWrong(undefined)
    try {
      await ask("POST", "session", user.trim() ? { user, password: token } : { token })
      await enter()
    } catch (e) {
      setWrong(e as Problem)
    } finally {
      setBusy(false)
    }
  }
  const known = problem.status === 401 || problem.code === "open_cluster"
  useEffect(() => { // other trouble passes, as when the broker starts
    const timer = known ? 0 : window.setTimeout(enter, 1000)
    return () => window.clearTimeout(timer)
  }, [problem])
  return (
    <main class="login">
      <form onSubmit={submit}>
        <h1><img src="/icon.svg" alt="" width="28" height="28" /> Trunkline</h1>
        {known && !isSecureContext && <p class="notice" role="alert"><Prose text={plainHTTP} /></p>}
        {problem.code === "open_cluster" && <p class="trouble"><Prose text={problem.message} /></p>}
        {(!known || problem.code === "unavailable") && <Trouble problem={problem} />}
        {options?.error && <p class="trouble" role="alert">{options.error}</p>}
        {known && options?.provider && <a class="button" href={`/login/start${query({ next: location.pathname + location.search, prompt: options.error ? "login" : "" })}`}>Log in with single sign-on</a>}
        {known && <Field label="User name" value={user} autofocus autocomplete="username" autocapitalize="none" onInput={(e) => setUser(e.currentTarget.value)} />}
        {known && <Field label="Password or token" type="password" value={token} required autocomplete="current-password" hint="A token needs no user name. The file operator-token in each broker's data directory holds one with full access."
          onInput={(e) => setToken(e.currentTarget.value)} />}
        <Trouble problem={wrong} />
        {known ? <button class={options?.provider ? "" : "main"} disabled={busy}>{busy ? "Logging in …" : "Log in"}</button> : <p class="todo">Retrying …</p>}
      </form>
    </main>
  )
}
