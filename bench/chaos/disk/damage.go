package disk

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/internal/localcluster"
)

const (
	quarantinedMetric = "trunkline_recovery_quarantined_total"
	// damageLogged is what brokers may log of damage. It does not match a panic, whatever that says.
	damageLogged = `^time=.*(segment damaged|is damaged at byte|key index is damaged)`
)

// damage changes one bit in the files of a broker that is down, and starts it. The broker must find the damage, and restore what is
// affected from the others. The bit is never put back.
type damage struct {
	fault.None // the broker recovers by itself
	*fault.Tally
	// aim returns the place in a data directory.
	aim func(data string) (path string, at int64, err error)
	// ofReplica says that the place belongs to one replica, which alone may go into quarantine. The broker is then stopped in order, because
	// after a kill it discards whatever is above the checkpoint without looking at it.
	ofReplica bool
}

// A locator returns the byte to damage, given the directory of a replica's state machine.
type locator func(dir string) (path string, at int64, err error)

// replicaDamage returns a kind of damage to one replica of a topic. It uses the first locator that suits any replica.
func replicaDamage(name, topic string, locators ...locator) fault.Kind {
	return fault.Kind{
		Name: name, Excuses: damageLogged, Config: map[string]string{"topics.scrub_every": scrubEvery, "topics.scrub_rate": scrubRate},
		New: func(s *fault.Stage) fault.Fault {
			return &damage{Tally: s.Tally(""), ofReplica: true, aim: func(data string) (string, int64, error) { return aimAtReplica(data, topic, locators) }}
		},
	}
}

var (
	checkpointFlipKind = replicaDamage("checkpointflip", fault.Topic, middleOfCheckpoint)
	tailFlipKind       = replicaDamage("tailflip", fault.Topic, endOfLastSegment, endOfLastLink) // a busy broker may link every batch
	bulkFlipKind       = replicaDamage("bulkflip", fault.Topic, endOfLastLink)
	indexFlipKind      = replicaDamage("indexflip", fault.Bucket, middleOfKeyIndex)
	journalFlipKind    = fault.Kind{
		Name: "journalflip", Traits: fault.NeedsCopies, Excuses: damageLogged,
		New: func(s *fault.Stage) fault.Fault { return &damage{Tally: s.Tally(""), aim: middleOfJournal} },
	}
)

func (f *damage) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	end := c.Kill
	if f.ofReplica {
		end = c.Stop
	}
	return fault.Each(victims, func(id int) error {
		if err := end(ctx, id); err != nil {
			return err
		}
		path, at, err := f.aim(fault.Data(c.Dir(), id))
		if err != nil {
			return err
		}
		return flip(path, at)
	})
}

// Prove relies on the counters of a new process, which begin at zero.
func (f *damage) Prove(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	if err := fault.Spawn(c, victims); err != nil {
		return err
	}
	return fault.Within(ctx, fault.RecoverLimit, func(ctx context.Context) error {
		if fault.AllGone(c, victims) == nil {
			return fault.Final(f.Blame(ctx, fmt.Errorf("broker %d has ended instead of healing: see %s", victims[0], c.Log(victims[0]))))
		}
		values, err := fault.Metrics(ctx, c, victims, quarantinedMetric, repairedMetric)
		switch quarantined := int(values[quarantinedMetric]); {
		case err != nil:
			return err
		case quarantined == 0 && values[repairedMetric] == 0:
			return fmt.Errorf("brokers %v have neither quarantined nor repaired anything", victims)
		case f.ofReplica && quarantined > len(victims):
			f.Violation("damage to one replica sent %d into quarantine on brokers %v", quarantined, victims)
		}
		f.Count("damage_found", 1)
		return nil
	})
}

// aimAtReplica returns the place in the first replica of a topic that has one.
func aimAtReplica(data, topic string, locators []locator) (string, int64, error) {
	identities, err := filepath.Glob(filepath.Join(data, "partitions/*/identity"))
	errs := []error{err, fmt.Errorf("no replica of %s below %s can be damaged", topic, data)}
	identities = slices.DeleteFunc(identities, func(file string) bool {
		var identity struct{ Name string }
		text, err := os.ReadFile(file)
		return err != nil || json.Unmarshal(text, &identity) != nil || identity.Name != topic
	})
	for _, locate := range locators {
		for _, file := range identities {
			path, at, err := locate(filepath.Join(filepath.Dir(file), "data"))
			if err == nil {
				return path, at, nil
			}
			errs = append(errs, err)
		}
	}
	return "", 0, errors.Join(errs...)
}

func middleOfCheckpoint(dir string) (string, int64, error) {
	path := filepath.Join(dir, "checkpoint")
	info, err := os.Stat(path)
	if err != nil {
		return "", 0, err
	}
	return path, info.Size() / 2, nil
}

// middleOfKeyIndex returns the middle of the largest table that the checkpoint of a key index names.
func middleOfKeyIndex(dir string) (path string, at int64, err error) {
	manifests, err := filepath.Glob(filepath.Join(dir, "keys.*/manifest.*"))
	if len(manifests) != 1 {
		return "", 0, errors.Join(err, fmt.Errorf("%s has %d checkpoints of a key index instead of one", dir, len(manifests)))
	}
	manifest, err := os.ReadFile(manifests[0])
	if err != nil {
		return "", 0, err
	}
	tables, err := filepath.Glob(filepath.Join(filepath.Dir(manifests[0]), "*.sst"))
	for _, table := range tables {
		if info, err := os.Stat(table); err == nil && info.Size()/2 > at && bytes.Contains(manifest, []byte(info.Name())) {
			path, at = table, info.Size()/2
		}
	}
	if path == "" {
		return "", 0, errors.Join(err, fmt.Errorf("%s names no table", manifests[0]))
	}
	return path, at, nil
}

// lastSegment returns the path, the size and the linked batches of a replica's newest segment.
func lastSegment(dir string) (path string, size int64, links []fault.Linked, err error) {
	segments, err := filepath.Glob(filepath.Join(dir, "log.*/*.log"))
	if len(segments) == 0 {
		return "", 0, nil, errors.Join(err, fmt.Errorf("%s has no segment", dir))
	}
	path = segments[len(segments)-1]
	info, err := os.Stat(path)
	if err != nil {
		return "", 0, nil, err
	}
	links, err = fault.Links(path)
	return path, info.Size(), links, err
}

// endOfLastSegment returns the last byte of the newest segment that is not in the hole of a linked batch.
func endOfLastSegment(dir string) (string, int64, error) {
	path, end, links, err := lastSegment(dir)
	for _, l := range slices.Backward(links) {
		if l.Pos+l.Length == end {
			end = l.Pos
		}
	}
	if err == nil && end == 0 {
		err = fmt.Errorf("%s holds no batch itself", path)
	}
	return path, end - 1, err
}

// endOfLastLink returns the last byte of the newest linked batch. The journal has a name for the same file until it is compacted.
func endOfLastLink(dir string) (string, int64, error) {
	path, _, links, err := lastSegment(dir)
	if len(links) == 0 {
		return "", 0, errors.Join(err, fmt.Errorf("%s has no linked batch", path))
	}
	last := links[len(links)-1]
	return last.Path, last.Offset + last.Length - 1, nil
}
