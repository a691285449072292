package neighbours

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline/trunkline/bench/vitals"
	"github.com/trunkline/trunkline/internal/background"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/wait"
)

const heapMetric = "go_memstats_heap_alloc_bytes"

var (
	watchedMetric = regexp.MustCompile(`(?m)^(trunkline_budget_.*|go_goroutines|go_memstats_stack_inuse_bytes|` + heapMetric + `) (\S+)$`)
	alarmingLine  = regexp.MustCompile(`.*(too many open files|panic|fatal error:).*`)
)

// monitor records the peaks of the limited broker. Its fields may be read once run has returned.
type monitor struct {
	admin       httpSession
	heapProfile string
	onDeath     func()

	died          bool
	resident      int64
	descriptors   int
	metrics       map[string]float64
	failedScrapes int
	profile       []byte
}

func (m *monitor) run(ctx context.Context) {
	defer m.admin.close()
	defer background.Go(ctx, func(ctx context.Context) { wait.Every(ctx, 100*time.Millisecond, m.sampleProcess) })()
	for ok := true; ok; ok = wait.For(ctx, time.Second) {
		if m.scrape(ctx) != nil && ctx.Err() == nil {
			m.failedScrapes++
		}
	}
}

func (m *monitor) sampleProcess() {
	resident, err := vitals.PeakRSS(m.admin.Broker)
	if err != nil {
		m.died = true
		m.onDeath()
	}
	open, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", m.admin.Broker.PID)) // The next sample notices a death.
	m.resident, m.descriptors = max(m.resident, resident), max(m.descriptors, len(open))
}

func (m *monitor) scrape(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	text, err := m.admin.call(ctx, http.MethodGet, "/metrics", nil)
	if err != nil {
		return err
	}
	heap := m.metrics[heapMetric]
	for _, match := range watchedMetric.FindAllStringSubmatch(string(text), -1) {
		if value, err := strconv.ParseFloat(match[2], 64); err == nil && value > m.metrics[match[1]] {
			m.metrics[match[1]] = value
		}
	}
	if m.heapProfile == "" || m.metrics[heapMetric] == heap {
		return nil
	}
	profile, err := m.admin.call(ctx, http.MethodGet, "/debug/pprof/heap", nil)
	if err == nil {
		m.profile = profile
	}
	return err
}

func (m *monitor) check(c *localcluster.Cluster) error {
	m.sampleProcess()
	log, err := os.ReadFile(c.Log(m.admin.Broker.ID))
	if m.died {
		err = errors.Join(err, errors.New("the broker has died"))
	}
	if line := alarmingLine.Find(log); line != nil {
		err = errors.Join(err, fmt.Errorf("the broker has logged: %s", line))
	}
	if m.resident > memoryLimit {
		err = errors.Join(err, fmt.Errorf("the broker has used %d MiB", m.resident>>20))
	}
	if m.descriptors >= descriptorLimit {
		err = errors.Join(err, errors.New("the broker has run out of descriptors"))
	}
	return err
}

// print also writes the heap profile.
func (m *monitor) print(w io.Writer) error {
	fmt.Fprintf(w, "\nThese are the peaks of the metrics that were above zero (%d scrapes failed):\n", m.failedScrapes)
	for _, name := range slices.Sorted(maps.Keys(m.metrics)) {
		fmt.Fprintf(w, "%12.0f  %s\n", m.metrics[name], name)
	}
	fmt.Fprintf(w, "\nAt its peaks, the broker had %d of %d MiB resident and %d of %d descriptors open.\n",
		m.resident>>20, memoryLimit>>20, m.descriptors, descriptorLimit)
	if m.heapProfile == "" {
		return nil
	}
	if m.profile == nil {
		return errors.New("the broker has served no heap profile")
	}
	return os.WriteFile(m.heapProfile, m.profile, 0o600)
}
