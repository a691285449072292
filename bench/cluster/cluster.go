// Package cluster runs a cluster of real broker processes on this machine.
//
// It exports the package that `trunkline local` uses, internal/localcluster, whose documentation has the details.
package cluster

import (
	"context"

	"github.com/trunkline/trunkline/internal/localcluster"
)

type (
	// Cluster is a set of broker processes that keep their files in one directory.
	Cluster = localcluster.Cluster
	// Broker describes the process and the addresses of one broker.
	Broker = localcluster.Broker
	// Spec describes the cluster to start.
	Spec = localcluster.Spec
	// Place says where one broker runs.
	Place = localcluster.Place
)

// MaxBrokers is the size of the largest cluster.
const MaxBrokers = localcluster.MaxBrokers

var (
	// ErrEndedAtOnce reports that a broker exited as soon as it had started.
	ErrEndedAtOnce = localcluster.ErrEndedAtOnce
	// ErrNoCluster reports that a directory holds no cluster.
	ErrNoCluster = localcluster.ErrNoCluster
)

// Up starts a cluster.
func Up(ctx context.Context, spec Spec) (*Cluster, error) { return localcluster.Up(ctx, spec) }

// UpAgain starts the cluster that the directory already holds.
func UpAgain(ctx context.Context, spec Spec) (*Cluster, error) {
	return localcluster.UpAgain(ctx, spec)
}

// Open returns the cluster in a directory.
func Open(dir string) (*Cluster, error) { return localcluster.Open(dir) }

// List formats a list as a value for [Spec].Config.
func List(items ...string) string { return localcluster.List(items...) }

// Processors returns the number of processors that each of so many brokers on this machine uses.
func Processors(brokers int) int { return localcluster.Processors(brokers) }
