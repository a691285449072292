package broker

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/textfile"
	"github.com/trunkline/trunkline/protocol"
)

// EnvPrefix is the prefix of the environment variables that set configuration keys. For example, TRUNKLINE_DATA_DIR
// sets data_dir and TRUNKLINE_LOG_LEVEL sets log.level. Values are YAML, so TRUNKLINE_MEMBERS takes a flow sequence. An
// empty variable is ignored.
const EnvPrefix = "TRUNKLINE_"

// foreignEnv are variables with the prefix that belong to other programs of Trunkline.
var foreignEnv = []string{"TRUNKLINE_CONTEXT", "TRUNKLINE_TRANSPORT"}

// serviceEnv are the variables that Kubernetes gives to containers for each service of their namespace, here one whose name begins with
// "trunkline".
var serviceEnv = regexp.MustCompile(`^TRUNKLINE_(\w+_)?(SERVICE_(HOST|PORT(_\w+)?)|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$`)

// Key describes one configuration key.
type Key struct {
	Name string // "log.level"
	Doc  string
}

// Flag returns the name of the key's command-line flag, such as "log-level".
func (k Key) Flag() string { return strings.NewReplacer(".", "-", "_", "-").Replace(k.Name) }

// Env returns the name of the key's environment variable, such as "TRUNKLINE_LOG_LEVEL".
func (k Key) Env() string {
	return EnvPrefix + strings.ToUpper(strings.NewReplacer(".", "_").Replace(k.Name))
}

// Type returns the type of the key's value for help texts, such as "duration".
func (k Key) Type() string {
	name := "string"
	walkKeys(reflect.ValueOf(&Config{}).Elem(), "", func(other Key, field reflect.Value) {
		if other.Name != k.Name {
			return
		}
		switch field.Interface().(type) {
		case bool:
			name = "true|false"
		case time.Duration:
			name = "duration"
		case Bytes:
			name = "size"
		case int, protocol.BrokerID:
			name = "int"
		case []string, []Member, []ListenerConfig:
			name = "yaml-list"
		}
	})
	return name
}

// Keys returns all configuration keys, in the order of the fields of [Config].
func Keys() []Key {
	var keys []Key
	walkKeys(reflect.ValueOf(&Config{}).Elem(), "", func(k Key, _ reflect.Value) { keys = append(keys, k) })
	return keys
}

func walkKeys(v reflect.Value, prefix string, visit func(Key, reflect.Value)) {
	t := v.Type()
	for i := range t.NumField() {
		f := t.Field(i)
		name := f.Tag.Get("yaml")
		if name == "-" {
			continue
		}
		if f.Type.Kind() == reflect.Struct {
			walkKeys(v.Field(i), prefix+name+".", visit)
			continue
		}
		visit(Key{Name: prefix + name, Doc: f.Tag.Get("doc")}, v.Field(i))
	}
}

// Set parses text and assigns it to the named key.
func (c *Config) Set(key, text string) error {
	err := keyErrorf(key, "there is no such key")
	walkKeys(reflect.ValueOf(c).Elem(), "", func(k Key, field reflect.Value) {
		if k.Name != key {
			return
		}
		err = nil
		if field.Kind() == reflect.String { // text as it is: a path may look like YAML
			field.SetString(text)
			return
		}
		if err = decode([]byte(text), key, "", field.Addr().Interface()); err != nil && !errors.As(err, new(*KeyError)) {
			err = keyErrorf(key, "%q: %v", text, err)
		}
	})
	return err
}

// Load builds and validates a configuration. It starts from the defaults and applies the YAML file at path (unless path
// is empty), then the variables in environ, and then flags, which maps key names to values. An explicit 0 means zero,
// not the default.
func Load(path string, environ []string, flags map[string]string) (Config, error) {
	c, err := readConfig(path, environ, flags)
	if err != nil {
		return c, err
	}
	return c, c.Validate()
}

// readConfig is Load without the validation. If its error wraps a KeyError, the other keys of the file have been read.
func readConfig(path string, environ []string, flags map[string]string) (_ Config, err error) {
	c := Config{loaded: true}
	c.setNumbers()
	if path != "" {
		var text []byte
		if text, err = textfile.ReadRaw(path); err != nil {
			return c, fmt.Errorf("configuration: %w", err)
		}
		if err = decode(text, "", path, &c); err != nil && !errors.As(err, new(*KeyError)) {
			return c, fmt.Errorf("configuration: %s: %w", path, err)
		}
	}
	err = errors.Join(err, c.setFromEnv(environ), c.setFromFlags(flags))
	return c.WithDefaults(), err
}

// setFromEnv sets what variables say. An empty one says nothing: it is what a template leaves whose value is missing, and must not switch
// authentication off or choose another data directory.
func (c *Config) setFromEnv(environ []string) error {
	var errs []error
	byEnv := map[string]string{}
	for _, k := range Keys() {
		byEnv[k.Env()] = k.Name
	}
	for _, kv := range environ {
		name, text, _ := strings.Cut(kv, "=")
		if !strings.HasPrefix(name, EnvPrefix) || slices.Contains(foreignEnv, name) || name == failpoint.EnvName || serviceEnv.MatchString(name) {
			continue
		}
		key, ok := byEnv[name]
		if !ok {
			if resemblesKey(name) {
				errs = append(errs, fmt.Errorf("configuration: environment variable %s does not match a configuration key (see trunklined --help)", name))
				continue
			}
			c.unknownEnv = append(c.unknownEnv, name)
			continue
		}
		if text == "" {
			continue
		}
		if err := c.Set(key, text); err != nil {
			errs = append(errs, fmt.Errorf("environment variable %s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

// setFromFlags sets what flags say. An empty one that would take back what the file or the environment says is refused: most often a shell
// variable was not set.
func (c *Config) setFromFlags(flags map[string]string) error {
	var errs []error
	walkKeys(reflect.ValueOf(c).Elem(), "", func(k Key, field reflect.Value) {
		text, given := flags[k.Name]
		switch {
		case !given:
		case text == "" && field.Kind() == reflect.String && !field.IsZero():
			errs = append(errs, keyErrorf(k.Name, "--%s is empty and would override %q: omit the flag", k.Flag(), field.Interface()))
		default:
			errs = append(errs, c.Set(k.Name, text))
		}
	})
	for key := range flags {
		if !slices.ContainsFunc(Keys(), func(k Key) bool { return k.Name == key }) {
			errs = append(errs, c.Set(key, "")) // which says that there is no such key
		}
	}
	return errors.Join(errs...)
}

// YAML encodes the configuration in the format that [Load] reads.
func (c Config) YAML() ([]byte, error) { return yaml.Marshal(c) }
