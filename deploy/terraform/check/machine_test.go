package check

import (
	"errors"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// machine is machine.sh with its files, as cloud-init puts them.
func machine(t *testing.T, conf, files string) (run func(...string) (string, error)) {
	t.Helper()
	dir := t.TempDir()
	script, err := os.ReadFile("../modules/cluster-config/machine.sh")
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"machine.sh": string(script), "machine.conf": conf, "files": files} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return func(args ...string) (string, error) {
		out, err := exec.CommandContext(t.Context(), "sh", append([]string{filepath.Join(dir, "machine.sh")}, args...)...).CombinedOutput()
		return string(out), err
	}
}

func TestMachineFetches(t *testing.T) {
	dir := t.TempDir()
	source, target := filepath.Join(dir, "source"), filepath.Join(dir, "etc", "broker.pem")
	run := machine(t, "GROUP=$(id -gn)\n", "0640 "+target+" cat "+source+"\n")

	if out, err := run("fetch"); err == nil || !strings.Contains(out, "there is no "+target) {
		t.Errorf("a broker starts without a file that it needs: %v\n%s", err, out)
	}
	write(t, source, "first")
	if out, err := run("fetch"); err != nil {
		t.Fatalf("fetch: %v\n%s", err, out)
	}
	if info, err := os.Stat(target); err != nil || info.Mode().Perm() != 0o640 || read(t, target) != "first" {
		t.Fatalf("%s holds %q: %v %v", target, read(t, target), info, err)
	}
	write(t, source, "renewed")
	if out, err := run("fetch"); err != nil || read(t, target) != "renewed" {
		t.Errorf("a renewed file is not taken: %v\n%s", err, out)
	}
	write(t, source, "") // its source is away, or empty
	if out, err := run("fetch"); err != nil || read(t, target) != "renewed" {
		t.Errorf("a broker that has its files must be able to start without their source: %v\n%s", err, out)
	}
}

// TestMachineFormats: a volume that is proved empty gets a file system, any other one is left as it is.
func TestMachineFormats(t *testing.T) {
	const size = 300 << 20
	run, broken := machine(t, "", ""), t.TempDir()
	format := func(volume string) time.Time {
		t.Helper()
		out, err := run("format", volume)
		if err != nil {
			t.Errorf("format: %v\n%s", err, out)
		}
		return written(t, volume)
	}
	volume := filepath.Join(t.TempDir(), "volume")
	write(t, volume, "")
	if err := os.Truncate(volume, size); err != nil {
		t.Fatal(err)
	}
	empty := written(t, volume)
	used := format(volume)
	if used == empty {
		t.Error("an empty volume has no file system")
	}
	if format(volume) != used {
		t.Error("a volume in use was formatted again")
	}

	refused := func(name, volume, says string) {
		t.Helper()
		before := written(t, volume)
		if out, err := run("format", volume); err == nil || !strings.Contains(out, says) || written(t, volume) != before {
			t.Errorf("%s: it must stay as it is: %v\n%s", name, err, out)
		}
	}
	t.Setenv("PATH", broken+":"+os.Getenv("PATH"))
	script(t, broken, "blkid", "exit 2") // what it says of a disk that it cannot read
	refused("blkid finds nothing", volume, "is not empty")
	script(t, broken, "blkid", "echo ambivalent; exit 8")
	refused("blkid finds several things", volume, "ambivalent")

	script(t, broken, "blkid", "exit 2")
	for name, at := range map[string]int64{"the second copy of a superblock": 128 << 20, "the last byte": size - 1} {
		other := filepath.Join(t.TempDir(), "other")
		write(t, other, "")
		if err := errors.Join(os.Truncate(other, at), appendTo(other, "x"), os.Truncate(other, size)); err != nil {
			t.Fatal(err)
		}
		refused(name, other, "is not empty")
	}
	script(t, broken, "cmp", "echo Input/output error; exit 2")
	refused("a read error", volume, "Input/output error")
	if out, err := run("format", filepath.Join(t.TempDir(), "none")); err == nil {
		t.Errorf("a volume that is not there was formatted: %s", out)
	}
}

// TestMachineFormatsEncryptedVolumes uses random bytes for the blocks that were never written.
func TestMachineFormatsEncryptedVolumes(t *testing.T) {
	noise := make([]byte, 10<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // never fails
	volume, run := filepath.Join(t.TempDir(), "volume"), machine(t, "BLANK=zeros-or-random\n", "")
	refused := func(name string, run func(...string) (string, error), content string) {
		t.Helper()
		write(t, volume, content)
		if out, err := run("format", volume); err == nil || !strings.Contains(out, "is not empty") || read(t, volume) != content {
			t.Errorf("%s must stay as it is: %v\n%s", name, err, out)
		}
	}
	formatted := func(name, content string) string {
		t.Helper()
		write(t, volume, content)
		out, err := run("format", volume)
		after := read(t, volume)
		if err != nil || after[1080:1082] != "\x53\xef" {
			t.Fatalf("%s has no ext4 superblock: %v\n%s", name, err, out)
		}
		return after
	}
	used := formatted("a new volume", string(noise))
	if formatted("a volume in use", used) != used {
		t.Error("a volume in use was formatted again")
	}
	refused("a file system whose first MiB was overwritten", run, string(noise[:1<<20])+used[1<<20:])
	refused("one copy of a superblock", run, string(noise[:5<<20])+used[1024:2048]+string(noise[5<<20+1024:]))
	refused("random bytes where new volumes are zeros", machine(t, "BLANK=zeros\n", ""), string(noise))

	fakes := t.TempDir()
	t.Setenv("PATH", fakes+":"+os.Getenv("PATH"))
	script(t, fakes, "blkid", "echo DEVNAME=$4; echo PTTYPE=atari")
	formatted("a new volume that blkid takes for an Atari disk", string(noise))
	refused("data that blkid takes for an Atari disk", run, used)
	script(t, fakes, "dd", "exit 1")
	refused("a volume that cannot be read", run, string(noise))
}

// TestMachineLimitsFetches uses a source that prints a part of the file and then hangs.
func TestMachineLimitsFetches(t *testing.T) {
	dir := t.TempDir()
	old, missing := filepath.Join(dir, "old"), filepath.Join(dir, "missing")
	write(t, old, "old")
	conf, hangs := "GROUP=$(id -gn)\nRENEW_SECONDS=0.1\nCREATE_SECONDS=0.1\n", " echo part; sleep 600\n"
	if out, err := machine(t, conf, "0640 "+old+hangs)("fetch"); err != nil || read(t, old) != "old" || !strings.Contains(out, "did not finish") {
		t.Errorf("a broker that has its files does not start with them: %v\n%s", err, out)
	}
	if out, err := machine(t, conf, "0640 "+missing+hangs+"0640 "+old+hangs)("fetch"); err == nil || !strings.Contains(out, "there is no "+missing) {
		t.Errorf("a broker starts without a file that it needs: %v\n%s", err, out)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
		t.Errorf("partial files remain: %v %v", left, err)
	}
}

func appendTo(path, text string) error {
	f, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// script puts a command into a directory.
func script(t *testing.T, dir, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+text+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
}

// written says when a file was last written to.
func written(t *testing.T, path string) time.Time {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.ModTime()
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
