package broker

import (
	"errors"
	"fmt"
	"os"

	"github.com/trunkline/trunkline/broker/internal/raftnode"
)

// ErrOutdated is in the error of Open or Run when the data directory lacks what the broker had acknowledged to others. Starting
// it again does not help.
var ErrOutdated = errors.New("lacks what this broker had acknowledged")

// outdatedFile marks such a directory: the leader that could tell may be gone at the next start, and the broker would vote again.
const outdatedFile = "outdated"

// onOutdated marks the data directory and ends the broker.
func (b *Broker) onOutdated(proof raftnode.Outdated) {
	text := fmt.Sprintf("the Raft log of shard %d ends at index %d, its leader has an acknowledgement of %d", proof.Shard, proof.Has, proof.Acknowledged)
	b.log.Error("the data directory is outdated", "proof", text)
	b.fail(errors.Join(outdated(b.cfg), writeFileDurably(b.dir.file(outdatedFile), []byte(text+"\n"))))
}

// refuseOutdated refuses a directory that is marked.
func (d *dataDir) refuseOutdated(cfg Config) error {
	_, err := os.Stat(d.file(outdatedFile))
	switch {
	case err == nil:
		return outdated(cfg)
	case errors.Is(err, os.ErrNotExist):
		return nil
	}
	return fmt.Errorf("data_dir: %w", err)
}

func outdated(cfg Config) error {
	return fmt.Errorf("data_dir %s %w: it is an old copy, files were removed from it, or its disk lost writes. With it, the cluster could lose "+
		"records. Start a broker with an empty data_dir, `join` and an ID that was never used, then run `trunkline broker replace %d --with NEW_ID`. "+
		"That takes a majority of the brokers; without one, see `trunkline topic export --help` on --salvage",
		cfg.DataDir, ErrOutdated, cfg.Broker)
}
