package neighbours

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/trunkline/trunkline/internal/localcluster"
)

// targetRatio bounds the p99 beside a neighbour, relative to the p99 while that neighbour uses another cluster.
const targetRatio = 2

// Compare measures the quiet tenant beside each neighbour, and while that neighbour uses a second cluster. It fails if the
// quiet tenant gets an error. A missed target is only reported.
func Compare(ctx context.Context, o Options) error {
	return withCluster(ctx, o, localcluster.Place{}, func(home *cluster) error {
		return withCluster(ctx, o, localcluster.Place{}, func(second *cluster) error {
			return comparison{o, home, second}.run(ctx)
		})
	})
}

type comparison struct {
	Options
	home, second *cluster // the quiet tenant uses home
}

func (c comparison) run(ctx context.Context) (failures error) {
	table := tabwriter.NewWriter(c.Report, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "neighbour\t%s\ttarget\n", strings.Join(seriesNames, "\t"))
	for _, name := range c.Neighbours {
		shared, apart := newResults(), newResults()
		err := c.home.withQuietTenant(ctx, func(q *quietTenant) (err error) {
			for turn := 0; turn < 2*c.Rounds && err == nil; turn++ {
				if (turn+1)/2%2 == 0 { // The order ABBA cancels a drift of the machine.
					err = c.turn(ctx, q, name, c.second, apart)
				} else {
					err = c.turn(ctx, q, name, c.home, shared)
				}
			}
			return err
		})
		failed := errors.Join(shared.err("beside "+name), apart.err("with "+name+" on the second cluster"))
		if failures = errors.Join(failures, failed, err); err != nil {
			break
		}
		fmt.Fprintf(table, "%s\t%s\n", name, row(shared, apart, failed))
	}
	fmt.Fprintln(table, "\nEach cell has the quiet tenant's p99 in ms: beside the neighbour / with the neighbour on a second cluster.")
	fmt.Fprintf(table, "The target is a ratio of at most %d in every cell.\n", targetRatio)
	return errors.Join(failures, table.Flush())
}

// turn measures the quiet tenant while a neighbour uses the host, and then removes the neighbour's tenant.
func (c comparison) turn(ctx context.Context, q *quietTenant, name string, host *cluster, into results) error {
	ctx, cancel := context.WithTimeout(ctx, c.Warmup+c.Duration+overhead)
	defer cancel()
	p, err := host.startNeighbours(ctx, name)
	if err != nil {
		return err
	}
	q.measure(ctx, c.Warmup, c.Duration, into)
	did, err := p.awaitLogins(ctx)
	if p.stop(); err != nil {
		return err
	}
	c.home.Say("%s on the %s cluster: %v", name, map[*cluster]string{c.home: "same", c.second: "second"}[host], did[name])
	admin := host.Client.Admin()
	return wrap("remove "+name, errors.Join(admin.DeleteIdentity(ctx, name), admin.DeleteTopic(ctx, topicOf(name))))
}

func row(shared, apart results, failed error) string {
	var cells []string
	verdict := "met"
	for _, name := range seriesNames {
		a, b := shared[name].p99(), apart[name].p99()
		cells = append(cells, fmt.Sprintf("%.0f / %.0f = %.1f", a, b, a/b))
		if a > targetRatio*b {
			verdict = "missed"
		}
	}
	if failed != nil {
		verdict = "FAILED"
	}
	return strings.Join(append(cells, verdict), "\t")
}
