package console

import (
	"context"
	"embed"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/klauspost/compress/gzhttp"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/httpbudget"
)

// Config says how the console reaches its cluster.
type Config struct {
	// Connect opens a client for the holder of a token. "" is somebody who has shown none. An error that is client.ErrUnauthorized
	// says that the token is wrong. The options are to be given to the client.
	Connect func(ctx context.Context, token string, opts ...client.Option) (*client.Client, error)
	// Local says that only programs on this machine reach the handler.
	Local bool
	// Trusted says that whoever has a token that Connect takes may come in, also if the cluster does not know who that is.
	Trusted bool
	// AlarmsTopic has the alarms; "": there are none.
	AlarmsTopic string
	// Audit is called for each change, login and wrong token, with the user's address. It may be nil.
	Audit func(identity, remote, request string, err error)
	// TrustedProxies are the peers whose X-Forwarded-For header is believed.
	TrustedProxies []netip.Prefix
	// Sessions returns where logins are shared with other consoles. If it is nil or returns nil, they are kept in memory.
	Sessions func() SessionStore
	// Provider lets users log in through an identity provider. It may be nil.
	Provider *Provider
}

// Console is an http.Handler for everything below "/".
type Console struct {
	cfg      Config
	mux      *http.ServeMux
	pool     clientPool
	sessions sessions
	handler  http.Handler // mux with compression

	standalone httpbudget.Budgets // apply unless a broker serves the console

	provider  atomic.Pointer[oidc.Provider] // nil until its configuration has been fetched
	refreshes refreshes

	// Tests replace these.
	now         func() time.Time
	searchBytes int64
}

//go:embed static
var static embed.FS

//go:embed openapi.yaml
var openAPI []byte

// New returns a console. It connects when somebody comes.
func New(cfg Config) *Console {
	c := &Console{cfg: cfg, mux: http.NewServeMux(), now: time.Now, searchBytes: searchBytes}
	c.handler, c.refreshes.all = gzhttp.GzipHandler(c.mux), map[secretHash]*refresh{}
	c.refreshes.stagger = rand.Float64() / 2
	c.pool = clientPool{connect: cfg.Connect, open: map[secretHash]*pooledClient{}, logins: make(chan struct{}, maxLogins)}
	c.standalone.Clients = budget.Demand{new(budget.SlotTable).NewSlots("console_clients", "clients", maxPooledClients)}
	c.sessions = sessions{store: cfg.Sessions, all: map[secretHash]*session{}}
	pages, err := fs.Sub(static, "static")
	if err != nil {
		panic(err) // the directory is embedded
	}
	c.mux.Handle("/", newAssets(pages))
	c.routes()
	return c
}

// calls are the requests of those who were let in.
func (c *Console) calls() map[string]apiHandler {
	return map[string]apiHandler{
		"GET /api/v1/session":                                             c.whoAmI,
		"GET /api/v1/overview":                                            showOverview,
		"GET /api/v1/highlights":                                          showHighlights,
		"GET /api/v1/history":                                             showClusterHistory,
		"GET /api/v1/moves":                                               listMoves,
		"GET /api/v1/quarters":                                            listQuarters,
		"GET /api/v1/topics":                                              listTopics,
		"POST /api/v1/topics":                                             createTopic,
		"GET /api/v1/topics/{topic}":                                      showTopic,
		"PATCH /api/v1/topics/{topic}":                                    alterTopic,
		"DELETE /api/v1/topics/{topic}":                                   deleteTopic,
		"GET /api/v1/topics/{topic}/records":                              c.browse,
		"POST /api/v1/topics/{topic}/records":                             publish,
		"POST /api/v1/topics/{topic}/records/batch":                       publishBatch,
		"GET /api/v1/topics/{topic}/history":                              showTopicHistory,
		"GET /api/v1/topics/{topic}/dead-letters":                         c.listDeadLetters,
		"POST /api/v1/topics/{topic}/dead-letters":                        settleDeadLetters,
		"GET /api/v1/topics/{topic}/keys":                                 withBucket(listKeys),
		"GET /api/v1/topics/{topic}/value":                                withBucket(showValue),
		"GET /api/v1/topics/{topic}/objects":                              withBucket(listObjects),
		"GET /api/v1/topics/{topic}/traces":                               traceMessages,
		"GET /api/v1/topics/{topic}/messages/{id}":                        showMessage,
		"POST /api/v1/topics/{topic}/messages/{id}/cancel":                cancelMessage,
		"POST /api/v1/topics/{topic}/messages/{id}/reschedule":            rescheduleMessage,
		"GET /api/v1/subscriptions":                                       listSubscriptions,
		"GET /api/v1/topics/{topic}/subscription":                         showSubscription,
		"POST /api/v1/topics/{topic}/subscriptions":                       createSubscription,
		"POST /api/v1/topics/{topic}/group/seek":                          seekGroup,
		"PUT /api/v1/topics/{topic}/subscriptions/{subscription}":         putQueue,
		"DELETE /api/v1/topics/{topic}/subscriptions/{subscription}":      deleteSubscription,
		"POST /api/v1/topics/{topic}/subscriptions/{subscription}/seek":   seekSubscription,
		"POST /api/v1/topics/{topic}/subscriptions/{subscription}/lease":  leaseJobs,
		"POST /api/v1/topics/{topic}/subscriptions/{subscription}/settle": settleJobs,
		"GET /api/v1/transactions":                                        listTransactions,
		"POST /api/v1/transactions/abort":                                 abortTransaction,
		"GET /api/v1/mqtt/sessions":                                       listMQTTSessions,
		"GET /api/v1/mqtt/session":                                        showMQTTSession,
		"POST /api/v1/mqtt/session/delete":                                deleteMQTTSession,
		"GET /api/v1/clients":                                             listClients,
		"POST /api/v1/clients/close":                                      closeConnection,
		"GET /api/v1/brokers/{broker}/change":                             previewBroker,
		"POST /api/v1/brokers/{broker}":                                   changeBroker,
		"GET /api/v1/alarms":                                              c.listAlarms,
		"POST /api/v1/alarms":                                             c.changeAlarm,
		"GET /api/v1/alarms/history":                                      c.alarmHistory,
		"GET /api/v1/access":                                              showAccess,
		"GET /api/v1/access/explain":                                      explainAccess,
		"GET /api/v1/permissions":                                         showPermissions,
		"GET /api/v1/identities/{identity}":                               showIdentity,
		"POST /api/v1/identities":                                         createIdentity,
		"PATCH /api/v1/identities/{identity}":                             changeIdentity,
		"DELETE /api/v1/identities/{identity}":                            deleteIdentity,
		"POST /api/v1/identities/{identity}/tokens":                       addToken,
	}
}

func (c *Console) routes() {
	c.mux.HandleFunc("POST /api/v1/session", c.login)
	c.mux.HandleFunc("DELETE /api/v1/session", c.logout)
	c.mux.HandleFunc("GET /api/v1/login", c.showLoginOptions)
	c.mux.HandleFunc("GET /login/start", c.startLogin)
	c.mux.HandleFunc("GET "+callbackPath, c.finishLogin)
	c.mux.HandleFunc("GET /api/v1/openapi.yaml", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/yaml")
		_, _ = w.Write(openAPI)
	})
	for pattern, serve := range c.calls() {
		c.mux.Handle(pattern, c.serve(serve))
	}
	c.mux.HandleFunc("/api/", func(w http.ResponseWriter, r *http.Request) {
		writeProblem(w, http.StatusNotFound, "not_found", "there is no "+r.Method+" "+r.URL.Path+": /api/v1/openapi.yaml describes the API")
	})
}

// ServeHTTP implements http.Handler.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "+
		"manifest-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	c.handler.ServeHTTP(w, r)
}

// closeTimeout bounds how long Close waits for brokers.
const closeTimeout = 2 * time.Second

// Close ends the clients that are open. Nobody may be served any more.
func (c *Console) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	return c.pool.close(ctx)
}
