package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/spf13/cobra"
)

// addJSONFlags makes every command accept --json and its synonym --format json. A command that defines either flag
// prints its own JSON. The output of any other passes through a messageWriter, so that it is never plain text.
func addJSONFlags(root *cobra.Command) {
	eachCommand(root, func(cmd *cobra.Command) {
		run := cmd.RunE
		if run == nil {
			return
		}
		ownFormat, ownJSON := cmd.Flags().Lookup("format") != nil, cmd.Flags().Lookup("json") != nil
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			if err := reconcileFormat(cmd, ownFormat); err != nil {
				return err
			}
			if ownFormat || ownJSON || !wantsJSON(cmd) {
				return run(cmd, args)
			}
			w := &messageWriter{to: cmd.OutOrStdout()}
			cmd.SetOut(w)
			defer cmd.SetOut(w.to)
			return w.finish(run(cmd, args))
		}
	})
	root.PersistentFlags().Bool("json", false, "print JSON; the same as --format json")
	root.PersistentFlags().String("format", "text", "output format: text or json")
	root.PersistentFlags().Lookup("format").Hidden = true
}

// reconcileFormat sets each of --json and --format json if the other was given.
func reconcileFormat(cmd *cobra.Command, ownFormat bool) error {
	switch format := cmd.Flag("format"); {
	case format.Value.String() == "json":
		return cmd.Flag("json").Value.Set("true")
	case wantsJSON(cmd) && format.Changed:
		return fmt.Errorf("--json contradicts --format %s", format.Value)
	case wantsJSON(cmd):
		return format.Value.Set("json")
	case !ownFormat && format.Value.String() != "text":
		return fmt.Errorf("--format %q is neither text nor json", format.Value)
	}
	return nil
}

// fields are the members of a JSON object.
type fields map[string]any

// printResult prints a line of text. With --json, it prints the fields, and the text as "message".
func printResult(w io.Writer, result fields, format string, args ...any) error {
	text := strings.TrimSuffix(fmt.Sprintf(format, args...), "\n")
	if m, ok := w.(*messageWriter); ok {
		result["message"] = text
		return json.NewEncoder(m.bypass()).Encode(result)
	}
	_, err := fmt.Fprintln(w, text)
	return err
}

// printValue prints a bare value, or the fields with --json. It adds no message, which would repeat a secret.
func printValue(cmd *cobra.Command, result fields, value string) error {
	if wantsJSON(cmd) {
		return printJSON(cmd.OutOrStdout(), result)
	}
	_, err := fmt.Fprintln(cmd.OutOrStdout(), value)
	return err
}

// maxMessageBytes is the length at which a messageWriter breaks a line, such as one from a restart command.
const maxMessageBytes = 64 << 10

// messageWriter turns each line of text into a JSON object with the member "message". It is safe for concurrent use.
type messageWriter struct {
	to io.Writer

	mu      sync.Mutex
	line    []byte
	printed bool
}

// Write implements io.Writer.
func (w *messageWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, c := range p {
		if w.line = append(w.line, c); c == '\n' || len(w.line) == maxMessageBytes {
			if err := w.flush(); err != nil {
				return i, err
			}
		}
	}
	return len(p), nil
}

func (w *messageWriter) flush() error {
	text := string(bytes.TrimSpace(w.line))
	if w.line = w.line[:0]; text == "" {
		return nil
	}
	w.printed = true
	return json.NewEncoder(w.to).Encode(fields{"message": text})
}

// bypass returns the writer for output that is JSON already.
func (w *messageWriter) bypass() io.Writer {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.printed = true
	return w.to
}

// finish takes the command's result. A silent success prints {}, because JSON parsers refuse empty input.
func (w *messageWriter) finish(err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if failed := w.flush(); failed != nil {
		return errors.Join(err, failed)
	}
	if err == nil && !w.printed {
		_, err = io.WriteString(w.to, "{}\n")
	}
	return err
}
