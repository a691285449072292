package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/jsonrecord"
	"github.com/trunkline/trunkline/protocol"
)

// maxLine bounds one line of standard input, which is a record. JSON takes up to 15 times of that for the same bytes.
const maxLine = 16 << 20

// sendLines sends each line as a record, until one cannot be sent or ctx ends. What is sent by then has until sending ends.
func sendLines(ctx, sending context.Context, p *client.Producer, f pubFlags, in io.Reader, res *pubResult) error {
	text, err := plainText(in)
	if err != nil {
		return err
	}
	if kind := detectCompression(text); kind != "" {
		return fmt.Errorf("the input is %s, not lines of text: unpack it first; nothing was sent", kind)
	}
	if f.keyField > 0 {
		sample := bufferedLines(text)
		sample = slices.DeleteFunc(sample[min(f.skipLines, len(sample)):], f.blank)
		if err := f.checkSeparator(sample, res); err != nil {
			return err
		}
		if other := f.evidentSeparator(sample); other != "" {
			fmt.Fprintf(res.warnings, "warning: the separator of the input seems to be %s, not %s, so the keys are probably wrong: use --field-sep %[1]s\n",
				separatorFlag(other), separatorName(f.fieldSep))
		}
	}
	inJSON, limit, read := f.format == "json", maxLine, f.readLine
	if inJSON {
		limit, read = 16*maxLine, f.readJSON
	}
	lines := newLineReader(text, f.keepCR || inJSON, limit)
	for lines.next() && ctx.Err() == nil {
		line := lines.number
		if line <= f.skipLines || (inJSON || f.skipBlank) && f.blank(lines.text) {
			continue
		}
		rec, err := read(lines.text, line, res)
		if err != nil {
			return fmt.Errorf("line %d: %w; %s", line, err, resumeHint(line))
		}
		res.begin(line)
		printID := res.ids.reserve(sending)
		err = p.Send(sending, rec, func(r client.Receipt, err error) {
			printID(r, err)
			res.done(line, err)
		})
		if err != nil {
			printID(client.Receipt{}, err)
		}
		if errors.Is(err, protocol.ErrRecordTooLarge) {
			return fmt.Errorf("line %d: %w; %s", line, err, resumeHint(line))
		} else if err != nil {
			return fmt.Errorf("line %d: %w", line, err)
		}
	}
	if lines.mixed > 0 {
		res.note(carriageReturn, lines.mixed)
	}
	if errors.Is(lines.scanner.Err(), bufio.ErrTooLong) {
		return fmt.Errorf("line %d is longer than %d MiB; %s", lines.number+1, limit>>20, resumeHint(lines.number+1))
	}
	return lines.scanner.Err()
}

// readLine returns a line as a record, and notes what people should know of it.
func (f pubFlags) readLine(text []byte, line int, res *pubResult) (client.Record, error) {
	rec := f.record(bytes.Clone(text), time.Now())
	if f.blank(text) && !f.tombstones {
		res.note(blankLine, line)
	}
	if f.keyField > 0 {
		rec.Key = field(rec.Value, f.keyField, f.fieldSep)
		if rec.Key == nil {
			res.note(noKey, line)
		}
		if hasOpenQuote(rec.Value, f.fieldSep) {
			res.note(splitRecord, line)
		}
	}
	if bytes.IndexByte(rec.Value, '\r') >= 0 && !f.keepCR {
		res.note(innerReturn, line)
	}
	if f.tombstones {
		if f.keyField == 0 {
			rec.Key = rec.Value
		}
		if rec.Value = nil; len(rec.Key) == 0 {
			return rec, errors.New("a tombstone needs a key")
		}
	}
	return rec, nil
}

// readJSON returns the record that a line of JSON describes.
func (f pubFlags) readJSON(text []byte, _ int, _ *pubResult) (client.Record, error) {
	rec, err := jsonrecord.Read(text)
	switch {
	case !f.keepPartitions:
		rec.Partition = nil
	case rec.Partition == nil && err == nil:
		err = errors.New("the record has no partition, which --keep-partitions requires")
	}
	return rec, err
}

// resumeHint says how to publish what follows a line that cannot be sent.
func resumeHint(line int) string {
	return fmt.Sprintf("this line and the rest were not sent: `tail -n +%d FILE` prints the lines after it", line+1)
}

// lineReader reads lines as editors of any system end them.
type lineReader struct {
	scanner *bufio.Scanner
	keepCR  bool
	text    []byte // of the line, until next
	number  int    // of the line, from 1
	ended   bool   // by a line feed, not by the end of the input

	plain, returns int // first lines that end without and with a carriage return
	mixed          int // first line from which a carriage return was removed although others have none
}

func newLineReader(in io.Reader, keepCR bool, limit int) *lineReader {
	l := &lineReader{scanner: bufio.NewScanner(in), keepCR: keepCR}
	l.scanner.Buffer(make([]byte, 64<<10), limit)
	l.scanner.Split(func(data []byte, atEOF bool) (advance int, token []byte, err error) {
		if i := bytes.IndexByte(data, '\n'); i >= 0 {
			l.ended = true
			return i + 1, data[:i], nil
		}
		if l.ended = false; atEOF && len(data) > 0 {
			return len(data), data, nil
		}
		return 0, nil, nil
	})
	return l
}

func (l *lineReader) next() bool {
	if !l.scanner.Scan() {
		return false
	}
	l.number++
	l.text = l.scanner.Bytes()
	text, returned := bytes.CutSuffix(l.text, []byte("\r"))
	switch {
	case l.keepCR:
		return true
	case returned && l.returns == 0:
		l.returns = l.number
	case !returned && l.ended && l.plain == 0:
		l.plain = l.number
	}
	if l.plain > 0 && l.returns > 0 {
		l.mixed = l.returns
	}
	l.text = text
	return true
}

// plainText returns text in UTF-8 without the byte-order mark that Windows tools put before it: the mark would be part of the first record
// and its key. Text that begins with the mark of UTF-16 is converted. The first byte tells whether there may be a mark, so that a short
// line at a terminal waits for nothing.
func plainText(in io.Reader) (*bufio.Reader, error) {
	const size = 64 << 10
	r := bufio.NewReaderSize(in, size)
	if first, _ := r.Peek(1); len(first) == 0 || first[0] < 0xef { // an error comes again when lines are read
		return r, nil
	}
	if mark, _ := r.Peek(3); string(mark) == "\xef\xbb\xbf" {
		_, err := r.Discard(len(mark))
		return r, err
	}
	if mark, _ := r.Peek(2); string(mark) == "\xff\xfe" || string(mark) == "\xfe\xff" {
		return bufio.NewReaderSize(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewDecoder().Reader(r), size), nil
	}
	return r, nil
}

// detectCompression says what kind of packed file the text is by its first bytes, "" if it is none.
func detectCompression(r *bufio.Reader) string {
	_, _ = r.Peek(1) // an error comes again when lines are read
	text, _ := r.Peek(r.Buffered())
	for mark, kind := range map[string]string{
		"\x1f\x8b\x08": "compressed with gzip", "\x28\xb5\x2f\xfd": "compressed with zstd", "\xfd7zXZ\x00": "compressed with xz",
		"PK\x03\x04": "a ZIP file or a spreadsheet",
	} {
		if bytes.HasPrefix(text, []byte(mark)) {
			return kind
		}
	}
	return ""
}

// bufferedLines returns the lines that are there without waiting for more than the first read, without a last one that is cut off.
func bufferedLines(r *bufio.Reader) [][]byte {
	_, _ = r.Peek(1) // an error comes again when lines are read
	text, _ := r.Peek(r.Buffered())
	if end := bytes.LastIndexByte(text, '\n'); end >= 0 {
		text = text[:end]
	}
	return bytes.Split(text, []byte("\n"))
}
