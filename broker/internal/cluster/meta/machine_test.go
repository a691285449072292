package meta

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// hangingDisk takes nothing until it is told to go on.
type hangingDisk struct{ writing, goOn chan struct{} }

func (d hangingDisk) Write(b []byte) (int, error) {
	select {
	case d.writing <- struct{}{}:
	default:
	}
	<-d.goOn
	return len(b), nil
}

// TestNobodyWaitsForTheDiskOfASnapshot: every part of the broker reads the image.
func TestNobodyWaitsForTheDiskOfASnapshot(t *testing.T) {
	m := NewMachine()
	d := hangingDisk{make(chan struct{}, 1), make(chan struct{})}
	saved := make(chan error, 1)
	go func() { saved <- m.SaveSnapshot(d, nil, nil) }()
	<-d.writing
	read := make(chan struct{})
	go func() { m.Image(); m.Changed(); close(read) }()
	select {
	case <-read:
	case <-time.After(10 * time.Second):
		t.Error("the image waits")
	}
	close(d.goOn)
	require.NoError(t, <-saved)
}
