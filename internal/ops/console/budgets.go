package console

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"hash/crc32"
	"io"
	"net/http"
	"path"
	"time"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/httpbudget"
)

const (
	// requestBytes is what any request is charged, and readBytes what one that reads records is.
	requestBytes = 32 << 10
	readBytes    = 2 * windowBytes
	// bodyCopies is how many times a body is in memory while it is decoded and published.
	bodyCopies = 3
	// peekBytes is how much of a body of unknown length is read to find out whether it is small.
	peekBytes = 16 << 10
	// memoryWait bounds the wait for memory, and writeTimeout the time for which a slow reader keeps it.
	memoryWait   = 5 * time.Second
	writeTimeout = time.Minute
)

func overloaded(why string) error {
	return &httpError{http.StatusTooManyRequests, "overloaded", why + ": try again in a moment"}
}

// budgetsOf returns the budgets of the broker that serves a request, or else the console's own.
func (c *Console) budgetsOf(r *http.Request) *httpbudget.Budgets {
	b, _ := httpbudget.From(r.Context())
	return cmp.Or(b, &c.standalone)
}

// chargedWriter holds the memory of one request until its response has been written.
type chargedWriter struct {
	http.ResponseWriter
	pool   *budget.Pool
	holder budget.Holder
	held   int
	excess int // of the response; it is charged without a target
}

// admit charges a request and its connection to their owner. Unless it fails, the caller must release the result.
func (c *Console) admit(w http.ResponseWriter, r *http.Request, owner budget.Owner) (*chargedWriter, error) {
	_, lease := httpbudget.From(r.Context())
	if err := lease.Assign(owner); err != nil {
		w.Header().Set("Connection", "close")
		return nil, overloaded(err.Error())
	}
	pool := c.budgetsOf(r).Memory
	limit := cmp.Or(pool.Usage().Limit, bodyCopies*maxBody)
	most := int64(min(maxBody, limit/bodyCopies))
	if r.ContentLength > most {
		return nil, bodyTooLarge(most)
	}
	n := requestBytes + bodyCopies*int(bodySize(r, most))
	r.Body = http.MaxBytesReader(w, r.Body, most)
	if name := path.Base(r.Pattern); name == "dead-letters" || name == "records" && !isMutation(r) {
		n += readBytes
	}
	// The path is the target, so that long polls or a stalled topic leave room for an account's other calls. A charge of
	// more than half would wait until all other accounts are idle.
	holder := budget.Holder{Account: owner.Account, Target: 1 + uint64(crc32.ChecksumIEEE([]byte(r.URL.Path)))}
	cw := &chargedWriter{ResponseWriter: w, pool: pool, holder: holder, held: min(n, limit/2)}
	ctx, cancel := context.WithTimeout(r.Context(), memoryWait)
	defer cancel()
	if pool.Acquire(ctx, holder, cw.held) != nil {
		return nil, overloaded("this account's HTTP requests use all of its share of the broker's memory")
	}
	return cw, nil
}

// parseBody reads a request's body and parses it. A large body first waits for its account's turn.
func parseBody[T any](ctx context.Context, s *pooledClient, r *http.Request, parse func([]byte) (T, error)) (result T, _ error) {
	body, err := readBody(r)
	if err != nil {
		return result, err
	}
	budgets, _ := httpbudget.From(r.Context())
	if budgets == nil || len(body) < peekBytes {
		return parse(body)
	}
	err = budgets.Parsers.Compute(ctx, budget.Holder{Account: s.owner.Account}, func() (err error) {
		result, err = parse(body)
		return err
	})
	return result, err
}

// bodySize returns the length of a request's body, or most if that is unknown.
func bodySize(r *http.Request, most int64) int64 {
	if r.ContentLength >= 0 {
		return r.ContentLength
	}
	var start bytes.Buffer
	n, err := io.CopyN(&start, r.Body, peekBytes)
	if r.Body = io.NopCloser(io.MultiReader(&start, r.Body)); errors.Is(err, io.EOF) {
		return n
	}
	return most
}

// Write charges a response that is larger than expected. It exists already, so the account's next requests wait instead.
func (w *chargedWriter) Write(p []byte) (int, error) {
	if excess := 2*len(p) - w.held; excess > w.excess { // the result and its JSON
		w.pool.Resize(w.holder.For(0, 0), w.excess, excess)
		w.excess = excess
	}
	_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(writeTimeout)) // only a server has deadlines
	return w.ResponseWriter.Write(p)
}

func (w *chargedWriter) release() {
	w.pool.Release(w.holder.For(0, 0), w.excess)
	w.pool.Release(w.holder, w.held)
}
