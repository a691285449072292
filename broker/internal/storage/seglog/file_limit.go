package seglog

import "sync/atomic"

// FileLimit bounds the files of sealed segments that several logs keep open between reads. A nil limit bounds nothing.
type FileLimit struct {
	Max  int
	open atomic.Int64
}

func (f *FileLimit) exceeded() bool { return f != nil && f.open.Load() > int64(f.Max) }

// count notes whether a segment is sealed and has an open file. The caller holds its fileMu.
func (f *FileLimit) count(s *segment, open bool) {
	if f == nil || s.counted == open {
		return
	}
	if s.counted = open; open {
		f.open.Add(1)
	} else {
		f.open.Add(-1)
	}
}

// countSealed counts the file of the segment that has just been sealed. mu is write-locked.
func (l *Log) countSealed() {
	s := l.segments[len(l.segments)-2]
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	l.opts.Files.count(s, s.file != nil)
}
