import { useEffect, useState } from "preact/hooks"
import { ask, Problem } from "./api"
import { Field, Prose, Trouble } from "./ui"

// Login asks for a token, or says why nobody is let in.
export function Login({ problem, enter }: { problem: Problem; enter: () => Promise<void> }) {
  const [token, setToken] = useState("")
  const [wrong, setWrong] = useState<Problem>()
  const [busy, setBusy] = useState(false)
  const submit = async (e: Event) => {
    e.preventDefault()
    setBusy(true)
    setWrong(undefined)
    try {
      await ask("POST", "session", { token })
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
        {problem.code === "open_cluster" && <p class="trouble"><Prose text={problem.message} /></p>}
        {!known && <Trouble problem={problem} />}
        {known && <Field label="Token" type="password" value={token} autofocus required hint="An access token for this cluster. The file operator-token in each broker's data directory holds one with full access."
          onInput={(e) => setToken(e.currentTarget.value)} />}
        <Trouble problem={wrong} />
        {known ? <button class="main" disabled={busy}>{busy ? "Logging in …" : "Log in"}</button> : <p class="todo">Retrying …</p>}
      </form>
    </main>
  )
}
