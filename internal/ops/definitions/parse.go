package definitions

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/trunkline/trunkline/internal/textfile"
)

// Add reads the YAML documents or the JSON of one file, and the secrets that they name. Relative paths start at dir.
func (f *File) Add(text []byte, dir string) error {
	if text = textfile.UTF8(text); !utf8.Valid(text) {
		return errors.New("the file is not Unicode text: save it as UTF-8")
	}
	if json.Valid(text) {
		text = jsonAsYAML(text)
	}
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var document yaml.Node
		switch err := decoder.Decode(&document); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("%w; use plain spaces, begin comments with #, and put quotes around a value that begins with *, { or @", err)
		}
		var part File
		shape := shapeChecker{seen: map[visit]bool{}}
		shape.check(document.Content[0], reflect.TypeOf(part), "the file")
		if err := cmp.Or(errors.Join(shape.problems...), document.Decode(&part)); err != nil {
			return err
		}
		var problems []error
		for i := range part.Identities {
			problems = append(problems, part.Identities[i].readSecrets(dir))
		}
		if err := errors.Join(problems...); err != nil {
			return err
		}
		f.Topics, f.Buckets = append(f.Topics, part.Topics...), append(f.Buckets, part.Buckets...)
		f.Identities = append(f.Identities, part.Identities...)
	}
}

var jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// jsonAsYAML rewrites the tabs and escapes of valid JSON that the YAML parser refuses. It keeps the line numbers.
func jsonAsYAML(text []byte) []byte {
	return jsonString.ReplaceAllFunc(bytes.ReplaceAll(text, []byte("\t"), []byte(" ")), func(quoted []byte) []byte {
		var s string
		_ = json.Unmarshal(quoted, &s) // The text is valid.
		return strconv.AppendQuote(nil, s)
	})
}

func (id *Identity) readSecrets(dir string) error {
	var problems []error
	read := func(key, path string) string {
		if path == "" {
			return ""
		}
		if !filepath.IsAbs(path) {
			path = filepath.Join(dir, path)
		}
		text, err := textfile.ReadRaw(path)
		secret := textfile.Line(text)
		if err == nil && strings.TrimSpace(secret) == "" {
			err = fmt.Errorf("%s is empty", path)
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("identity %s: %s: %w", id.Name, key, err))
		}
		return secret
	}
	id.password, id.token = read("password_file", id.PasswordFile), strings.TrimSpace(read("token_file", id.TokenFile))
	return errors.Join(problems...)
}

// shapeChecker finds all mistakes in a document, with their lines. That includes what the decoder would misread: it
// truncates 1.5, takes 010 for 8, and treats an empty value as omitted, which would widen a grant.
type shapeChecker struct {
	seen     map[visit]bool // Aliases may form cycles.
	problems []error
}

type visit struct {
	node *yaml.Node
	as   reflect.Type
}

func (c *shapeChecker) fail(n *yaml.Node, format string, args ...any) {
	c.problems = append(c.problems, fmt.Errorf("line %d: %s", n.Line, fmt.Sprintf(format, args...)))
}

func (c *shapeChecker) check(n *yaml.Node, t reflect.Type, key string) {
	if n = cmp.Or(n.Alias, n); c.seen[visit{n, t}] {
		return
	}
	c.seen[visit{n, t}] = true
	optional := t.Kind() == reflect.Pointer
	if optional {
		t = t.Elem()
	}
	switch kind, null := t.Kind(), n.ShortTag() == "!!null"; {
	case null && kind == reflect.Slice && optional:
		c.fail(n, "%s has no value: write [] to remove all, or leave the key out to keep them", key)
	case null && (kind == reflect.Slice || kind == reflect.Struct || kind == reflect.Map):
	case kind == reflect.Slice && n.Kind != yaml.SequenceNode:
		c.fail(n, "%s must be a list", key)
	case kind == reflect.Slice:
		for _, item := range n.Content {
			c.check(item, t.Elem(), "an entry of "+key)
		}
	case kind == reflect.Struct || kind == reflect.Map:
		c.checkMapping(n, t, key)
	case n.Kind != yaml.ScalarNode:
		c.fail(n, "%s must be a single value; put quotes around one that begins with { or [", key)
	case null || n.Value == "" && !optional:
		c.fail(n, "%s has no value", key)
	default:
		if err := checkScalar(n, reflect.New(t)); err != nil {
			c.fail(n, "%s: %v", key, err)
		}
	}
}

// checkScalar also accepts numbers and booleans in quotes, as templates write them.
func checkScalar(n *yaml.Node, into reflect.Value) error {
	switch v := into.Interface().(type) {
	case encoding.TextUnmarshaler:
		return v.UnmarshalText([]byte(n.Value))
	case *string:
	case *bool:
		if n.Tag, n.Style = "", 0; n.ShortTag() == "!!null" || n.Decode(v) != nil {
			return fmt.Errorf("%.64q is neither true nor false", n.Value)
		}
	default:
		bits := min(into.Type().Elem().Bits(), 63)
		number, err := strconv.ParseUint(strings.TrimSuffix(strings.ReplaceAll(n.Value, "_", ""), ".0"), 10, bits)
		if err != nil {
			return fmt.Errorf("%.64q is not a whole number from 0 to %d", n.Value, uint64(1)<<bits-1)
		}
		n.Tag, n.Value = "!!int", strconv.FormatUint(number, 10)
	}
	return nil
}

func (c *shapeChecker) checkMapping(n *yaml.Node, t reflect.Type, what string) {
	if n.Kind != yaml.MappingNode {
		c.fail(n, "%s must consist of keys and values", what)
		return
	}
	fields := keysOf(t)
	for pair := range slices.Chunk(n.Content, 2) {
		switch key, value := pair[0].Value, pair[1]; {
		case pair[0].ShortTag() == "!!merge" && value.Kind == yaml.SequenceNode:
			c.check(value, reflect.SliceOf(t), key)
		case pair[0].ShortTag() == "!!merge":
			c.check(value, t, key)
		case t.Kind() == reflect.Map:
			c.check(value, reflect.PointerTo(t.Elem()), key)
		case fields[key] != nil:
			c.check(value, fields[key], key)
		case strings.HasPrefix(key, "x-"): // a place for anchors, as in Compose
		case fields[key+"_file"] != nil:
			c.fail(pair[0], "secrets do not belong in this file: use %s_file", key)
		default:
			c.fail(pair[0], "%s has the unknown key %.64q; its keys are %s", what, key, strings.Join(slices.Sorted(maps.Keys(fields)), ", "))
		}
	}
}

func keysOf(t reflect.Type) map[string]reflect.Type {
	keys := map[string]reflect.Type{}
	if t.Kind() == reflect.Struct {
		for _, field := range reflect.VisibleFields(t) {
			if key, _, _ := strings.Cut(field.Tag.Get("yaml"), ","); key != "" {
				keys[key] = field.Type
			}
		}
	}
	return keys
}
