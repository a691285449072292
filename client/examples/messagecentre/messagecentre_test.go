package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/commands"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/ports"
	"github.com/trunkline/trunkline/protocol"
)

// asProgram has the test's binary be the message centre, so that a process of it can be killed.
const asProgram = "MESSAGECENTRE_IS_THE_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

const (
	phones = 50
	each   = 6 // texts
	soon   = 30 * time.Second
)

// barred ends the numbers that the network refuses at first.
const barred = "7"

// text is a text that the centre has accepted.
type text struct {
	account, number string
	n               int // its place among the texts of its phone
}

// TestMessageCentre kills a broker and a process while texts flow, and again while the barred ones are resent. Each
// phone gets its texts in order, and each text one charge if it was delivered, none otherwise.
func TestMessageCentre(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	bin, err := commands.Build(t.TempDir(), "trunklined") // takes what it takes
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
	defer cancel()
	brokers := startBrokers(ctx, t, bin)
	t.Setenv("TRUNKLINE_CONTEXT", brokers.Context())
	c, err := client.ConnectFromEnv(ctx)
	require.NoError(t, err)
	defer c.Close(ctx)
	defer showQueues(t, c)
	received, err := os.OpenFile(filepath.Join(t.TempDir(), "received"), os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
	require.NoError(t, err)
	defer received.Close()
	lines := func() []string {
		text, err := os.ReadFile(received.Name())
		require.NoError(t, err)
		return strings.Split(strings.TrimSpace(string(text)), "\n")
	}
	url, first := startCentre(ctx, t, received, 1, "-barred", barred)
	_, other := startCentre(ctx, t, received, 2, "-barred", barred)
	checkRefusals(ctx, t, url)

	began := time.Now()
	posted := postAll(ctx, url)
	eventually(t, func() bool { return len(charges(ctx, t, c)) > phones*each/10 })
	require.NoError(t, other.Kill())
	dead := killLeader(ctx, t, c, brokers, textsTopic)
	texts, err := posted()
	require.NoError(t, err)
	require.Len(t, texts, phones*each)
	ended := awaitEnds(ctx, t, url, texts, nil)
	require.Equal(t, ended, lastReceipts(ctx, t, c, nil))

	require.NoError(t, first.Kill())
	require.NoError(t, brokers.Start(ctx, dead))
	url, _ = startCentre(ctx, t, received, 3)
	_, other = startCentre(ctx, t, received, 4)
	before := len(lines())
	resent := resendBarred(ctx, t, c, texts, ended)
	eventually(t, func() bool { return len(lines()) > before })
	require.NoError(t, other.Kill())
	killLeader(ctx, t, c, brokers, receiptTopic)
	ended = awaitEnds(ctx, t, url, texts, resent)
	require.Equal(t, ended, lastReceipts(ctx, t, c, resent))
	checkPhones(t, lines(), texts, ended)
	checkCharges(ctx, t, c, texts, ended, began)
}

// postAll posts the texts of all phones, of which a third are abroad. The function that it returns waits for them.
func postAll(ctx context.Context, url string) func() (map[string]text, error) {
	var mu sync.Mutex
	texts := make(map[string]text) // by ID
	var senders errgroup.Group
	for phone := range phones {
		random := rand.New(rand.NewPCG(1, uint64(phone)))
		senders.Go(func() error {
			for n := range each {
				network, validity := []string{"+4917", "+4179", "+4178"}[phone%3], "1h"
				switch random.IntN(10) {
				case 0:
					network = "+0079" // there is none
				case 1:
					validity = "1us"
				}
				x := text{fmt.Sprint("account-", random.IntN(5)), fmt.Sprintf("%s%07d", network, phone), n}
				id, err := post(ctx, url, fmt.Sprintf(`{"account":%q,"recipient":%q,"text":"%d","validity":%q,"priority":%d}`,
					x.account, x.number, n, validity, random.IntN(32)))
				if err != nil {
					return err
				}
				mu.Lock()
				texts[id] = x
				mu.Unlock()
			}
			return nil
		})
	}
	return func() (map[string]text, error) { return texts, senders.Wait() }
}

// killLeader kills the leader of a topic's first partition, and returns its ID.
func killLeader(ctx context.Context, t *testing.T, c *client.Client, brokers *localcluster.Cluster, topic string) int {
	t.Helper()
	var leader protocol.BrokerID
	eventually(t, func() bool {
		if d, err := c.Admin().DescribeTopic(ctx, topic); err == nil {
			leader = d.Partitions[0].Leader
		}
		return leader != 0
	})
	require.NoError(t, brokers.Kill(ctx, int(leader)))
	return int(leader)
}

// awaitEnds returns the outcome of each text as the HTTP server reports it. Those that were resent must be delivered.
func awaitEnds(ctx context.Context, t *testing.T, url string, texts map[string]text, resent map[string]bool) map[string]string {
	t.Helper()
	ended := make(map[string]string)
	for id := range texts {
		hasEnded := func() bool {
			answer, err := ask(ctx, http.MethodGet, url+"/"+id, "")
			ended[id] = answer["state"]
			return err == nil && ended[id] != "" && ended[id] != "waiting" && (!resent[id] || ended[id] == client.OutcomeDone)
		}
		if !hasEnded() {
			eventually(t, hasEnded)
		}
	}
	return ended
}

// resendBarred resends the texts that were rejected as barred, at home and abroad, and returns their IDs.
func resendBarred(ctx context.Context, t *testing.T, c *client.Client, texts map[string]text, ended map[string]string) map[string]bool {
	t.Helper()
	want, resent, from := make(map[string]bool), make(map[string]bool), make(map[string]bool)
	for id, x := range texts {
		if ended[id] == client.OutcomeRejected && !strings.HasPrefix(x.number, "+0") {
			want[id] = true
		}
	}
	for len(resent) < len(want) { // A dead letter may arrive after its receipt.
		_, err := c.Admin().ResendDeadLetters(ctx, deadTopic, func(d *client.DeadLetter) (bool, error) {
			if d.Reason != errBarred.Error() {
				return false, nil
			}
			resent[d.FirstID().String()], from[d.Topic] = true, true
			return true, nil
		})
		require.NoError(t, err)
	}
	require.Equal(t, want, resent)
	require.Equal(t, map[string]bool{textsTopic: true, abroadTopic: true}, from)
	return resent
}

// TestCampaign runs the demo's smallest campaign, which checks its own receipts and the order of its login codes.
func TestCampaign(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	bin, err := commands.Build(t.TempDir(), "trunklined")
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
	defer cancel()
	t.Setenv("TRUNKLINE_CONTEXT", startBrokers(ctx, t, bin).Context())
	c, err := client.ConnectFromEnv(ctx)
	require.NoError(t, err)
	defer c.Close(ctx)
	require.NoError(t, runCampaign(ctx, c, minCampaign))
}

func startBrokers(ctx context.Context, t *testing.T, bin string) *localcluster.Cluster {
	t.Helper()
	c, err := localcluster.Up(ctx, localcluster.Spec{
		Dir: filepath.Join(t.TempDir(), "cluster"), Brokers: 3, Binary: filepath.Join(bin, "trunklined"), Tied: true,
	})
	require.NoError(t, err)
	t.Cleanup(func() {
		atOnce, cancel := context.WithCancel(context.Background())
		cancel() // nobody needs the leaders that a drain would hand over
		require.NoError(t, c.Down(atOnce))
	})
	return c
}

// startCentre starts a process that ends with the test at the latest, and waits until it serves.
func startCentre(ctx context.Context, t *testing.T, received *os.File, seed int, flags ...string) (url string, p *os.Process) {
	t.Helper()
	at, err := ports.Reserve(t.TempDir(), 1)
	require.NoError(t, err)
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.Command(self, append(flags, "-listen", at[0].String(), "-seed", strconv.Itoa(seed))...)
	var log bytes.Buffer
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), asProgram+"=yes"), received, &log
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may be gone
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("process %d:\n%s", seed, log.String())
		}
	})
	url = "http://" + at[0].String() + "/texts"
	eventually(t, func() bool {
		_, err := ask(ctx, http.MethodGet, url+"/none", "")
		return err == nil
	})
	return url, cmd.Process
}

// showQueues tells what a test that failed has left to do.
func showQueues(t *testing.T, c *client.Client) {
	if !t.Failed() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	for _, topic := range []string{textsTopic, abroadTopic, deadTopic, receiptTopic} {
		s, err := c.Admin().Subscriptions(ctx, topic)
		text, _ := json.Marshal(s)
		d, _ := c.Admin().DescribeTopic(ctx, topic)
		t.Logf("%s: %s %v %+v", topic, text, err, d)
	}
}

// checkRefusals: what makes no sense is not taken.
func checkRefusals(ctx context.Context, t *testing.T, url string) {
	t.Helper()
	for _, text := range []string{
		`hello`,
		`{"recipient":"+41791234567","text":"hello","validity":"1h"}`,
		`{"account":"ada","recipient":"mum","text":"hello","validity":"1h"}`,
		`{"account":"ada","recipient":"+41791234567","validity":"1h"}`,
		`{"account":"ada","recipient":"+41791234567","text":"hello","validity":"-1h"}`,
		`{"account":"ada","recipient":"+41791234567","text":"hello","validity":"1h","priority":32}`,
	} {
		_, err := post(ctx, url, text)
		require.ErrorContains(t, err, "give recipient", text)
	}
	answer, err := ask(ctx, http.MethodGet, url+"/t1-p0-o0", "")
	require.NoError(t, err)
	require.Contains(t, answer["error"], "no such text")
}

// lastReceipts returns the last outcome of each text. Only one that was resent has two receipts.
func lastReceipts(ctx context.Context, t *testing.T, c *client.Client, resent map[string]bool) map[string]string {
	t.Helper()
	r, err := c.Reader(ctx, receiptTopic, client.StopAtEnd())
	require.NoError(t, err)
	defer r.Close(ctx)
	last, repeated := make(map[string]string), make(map[string]bool)
	for m, err := range r.Messages(ctx) {
		require.NoError(t, err)
		id, s := receipt(m)
		if last[id] != "" {
			require.True(t, resent[id] && !repeated[id] && last[id] == client.OutcomeRejected, "%s is %s and then %s", id, last[id], s.State)
			repeated[id] = true
		}
		last[id] = s.State
	}
	require.Len(t, repeated, len(resent))
	return last
}

// charges returns the billing records that exist now.
func charges(ctx context.Context, t *testing.T, c *client.Client) (all []Charge) {
	t.Helper()
	r, err := c.Reader(ctx, chargeTopic, client.StopAtEnd())
	require.NoError(t, err)
	defer r.Close(ctx)
	for m, err := range r.Messages(ctx) {
		require.NoError(t, err)
		var charge Charge
		require.NoError(t, json.Unmarshal(m.Value, &charge))
		all = append(all, charge)
	}
	return all
}

// checkCharges checks that each delivered text is charged once to its account, and no other text is.
func checkCharges(ctx context.Context, t *testing.T, c *client.Client, texts map[string]text, ended map[string]string, began time.Time) {
	t.Helper()
	var want, got []Charge
	for id, x := range texts {
		first, err := client.ParseMessageID(id)
		require.NoError(t, err)
		if ended[id] == client.OutcomeDone {
			want = append(want, Charge{Text: first, Account: x.account, Recipient: x.number, Abroad: strings.HasPrefix(x.number, "+49")})
		}
	}
	eventually(t, func() bool { // Until every receipt is acknowledged, a second charge could still follow.
		lags, err := c.Admin().Lag(ctx, receiptTopic)
		return err == nil && len(lags) == 1 && lags[0].Records == 0 && len(charges(ctx, t, c)) >= len(want)
	})
	for _, charge := range charges(ctx, t, c) {
		require.WithinRange(t, charge.Delivered, began.Truncate(time.Second), time.Now())
		charge.Delivered = time.Time{}
		got = append(got, charge)
	}
	require.ElementsMatch(t, want, got)
}

// checkPhones: the texts that are done were received, no others, and in order unless they were resent. One that was
// under way when a process was killed may come again.
func checkPhones(t *testing.T, received []string, texts map[string]text, ended map[string]string) {
	t.Helper()
	form := regexp.MustCompile(`^(\S+) received (\S+): (\d+)$`)
	last, of := make(map[string]int), make(map[string][]string) // by phone
	delivered := make(map[string]bool)
	for _, line := range received {
		m := form.FindStringSubmatch(line)
		require.NotNil(t, m, line)
		x := texts[m[2]]
		require.Equal(t, fmt.Sprintf("%s received %s: %d", x.number, m[2], x.n), line)
		of[x.number] = append(of[x.number], m[2]+": "+m[3])
		if !strings.HasSuffix(x.number, barred) {
			require.GreaterOrEqual(t, x.n, last[x.number], "%s received out of order: %v", x.number, of[x.number])
		}
		last[x.number] = x.n
		delivered[m[2]] = true
	}
	count := make(map[string]int)
	for id, state := range ended {
		count[state]++
		require.Equal(t, state == "done", delivered[id], "%v is %s", texts[id], state)
	}
	t.Logf("%v, %d texts came again", count, len(received)-len(delivered))
	require.Positive(t, count["rejected"])
	require.Positive(t, count["expired"])
}

func post(ctx context.Context, url, text string) (id string, err error) {
	answer, err := ask(ctx, http.MethodPost, url, text)
	if err == nil && answer["id"] == "" {
		err = fmt.Errorf("%s: %v", text, answer)
	}
	return answer["id"], err
}

// ask returns the fields of an answer, or its text as that of the field error.
func ask(ctx context.Context, method, url, body string) (map[string]string, error) {
	r, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	answer := make(map[string]string)
	if json.Unmarshal(text, &answer) != nil {
		answer["error"] = string(text)
	}
	return answer, nil
}

func eventually(t *testing.T, check func() bool) {
	t.Helper()
	require.Eventually(t, check, soon, 20*time.Millisecond)
}
