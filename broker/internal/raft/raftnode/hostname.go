package raftnode

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// Dragonboat puts everything below a directory named after the host and refuses to start when the host's name has
// changed since, as it does with every new container. The name means nothing to us: brokers are told apart by their
// ID. So the directory is always hostDir, a symbolic link gives it today's name, and the name recorded in Dragonboat's
// flag file is brought up to date before it looks.
const (
	hostDir  = "host"
	flagFile = "dragonboat.ds"
	idFile   = "NODEHOST.ID" // another flag file
)

// pinHostname prepares dir for a NodeHost whatever the host's name is now.
func pinHostname(dir string) error {
	name, err := os.Hostname()
	if err != nil {
		return fmt.Errorf("host name: %w", err)
	}
	if err := os.MkdirAll(filepath.Join(dir, hostDir), 0o755); err != nil {
		return err
	}
	link := filepath.Join(dir, name)
	if name != hostDir {
		if err := os.Symlink(hostDir, link); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		if to, err := os.Readlink(link); err != nil || to != hostDir {
			return fmt.Errorf("%s is not a link to %s", link, hostDir)
		}
	}
	return renameHost(filepath.Join(dir, flagFile), name)
}

// renameHost sets the host name in a flag file, if there is one.
func renameHost(file, name string) error {
	b, err := readFlagFile(file)
	if b == nil {
		return err
	}
	var status pb.RaftDataStatus
	if err := status.Unmarshal(b); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	if status.Hostname == name {
		return nil
	}
	status.Hostname = name
	body, err := status.Marshal()
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return replaceFile(file, append(flagSum(body), body...))
}

// replaceFile replaces a file in one step that survives a crash.
func replaceFile(file string, b []byte) error {
	tmp := file + ".new"
	f, err := os.OpenFile(tmp, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err != nil {
		return err
	}
	if err := os.Rename(tmp, file); err != nil {
		return err
	}
	return storefs.OS.SyncDir(filepath.Dir(file))
}

// snapshotParts is over how many directories Dragonboat spreads the replicas' snapshots.
const snapshotParts = 512

// makeSnapshotDir makes the directory of a replica's snapshots. Dragonboat notes there that the replica was removed, and notes nothing
// if it is missing.
func makeSnapshotDir(dir string, deployment, shard, replica uint64) error {
	own := snapshotDir(dir, deployment, shard, replica)
	part := filepath.Dir(own)
	if _, err := os.Stat(own); err == nil {
		return nil
	}
	if err := os.MkdirAll(own, 0o755); err != nil {
		return err
	}
	return errors.Join(storefs.OS.SyncDir(part), storefs.OS.SyncDir(filepath.Dir(part)))
}

// restoreSnapshotDir makes the snapshot directory of a running replica again. It is empty until the first snapshot, so jobs that delete
// empty directories remove it, and Dragonboat would panic.
func (n *Node) restoreSnapshotDir(shard uint64) {
	if s, ok := n.shard(shard); ok {
		_ = makeSnapshotDir(n.cfg.Dir, n.cfg.ClusterID, shard, s.self) // Dragonboat meets the same error
	}
}

// deploymentDir is where Dragonboat keeps the journal and the snapshots.
func deploymentDir(dir string, deployment uint64) string {
	return filepath.Join(dir, hostDir, fmt.Sprintf("%020d", deployment))
}

// snapshotDir is where Dragonboat keeps the snapshots of a replica.
func snapshotDir(dir string, deployment, shard, replica uint64) string {
	return filepath.Join(deploymentDir(dir, deployment), fmt.Sprintf("snapshot-part-%d", shard%snapshotParts),
		fmt.Sprintf("snapshot-%d-%d", shard, replica))
}
