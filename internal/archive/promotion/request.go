package promotion

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/internal/archive"
)

const requestName, answerName = "promotion/request", "promotion/answer"

// Request announces a promotion to both sites. A new one replaces the previous one.
type Request struct {
	// ID becomes that of the new timeline, and From is that of the timeline that is to end.
	ID   string `json:"id"`
	From string `json:"from"`
	Site string `json:"site"`
	// ExpiresMs keeps a site that returns much later from acting on the request of a tool that has died.
	ExpiresMs int64 `json:"expires"`
	// Force says that the standby is only asked for a sign of life.
	Force bool `json:"force,omitempty"`
	// IgnoreClients allows a planned switch to a site that clients of the active one may be unable to use.
	IgnoreClients bool `json:"ignore_clients,omitempty"`
	// Yield asks the active site to pause its cuts, because the tool is too slow to get its own in between.
	Yield bool `json:"yield,omitempty"`
}

// Answer is the active site's answer to a planned request.
type Answer struct {
	ID string `json:"id"`
	// Waiting says why the switch has not begun. Once it is empty, the request is used up.
	Waiting string `json:"waiting,omitempty"`
	// Failed says why the switch was called off.
	Failed string `json:"failed,omitempty"`
}

// ReadRequest returns the latest request, which is zero if there is none.
func ReadRequest(ctx context.Context, a *archive.Archive) (r Request, _ error) {
	err := getOptional(ctx, a, requestName, &r)
	return r, err
}

// Ends reports whether the request is still valid, and asks to end a timeline.
func (r Request) Ends(timeline string) bool {
	return r.From == timeline && time.Now().UnixMilli() < r.ExpiresMs
}

// ReadAnswer returns the latest answer, which is zero if there is none.
func ReadAnswer(ctx context.Context, a *archive.Archive) (answer Answer, _ error) {
	err := getOptional(ctx, a, answerName, &answer)
	return answer, err
}

// Put stores the answer.
func (answer Answer) Put(ctx context.Context, a *archive.Archive) error {
	return a.PutDocument(ctx, answerName, answer)
}
