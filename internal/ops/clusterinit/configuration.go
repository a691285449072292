package clusterinit

import (
	"bytes"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"text/template"

	"go.yaml.in/yaml/v3"
)

// The files of a broker, which are installed below configDir.
const (
	configDir    = "/etc/trunkline/"
	brokerConfig = "trunkline.yaml"
	brokerCA     = "tls/ca.pem"
	brokerCert   = "tls/broker.pem"
	brokerKey    = "tls/broker-key.pem"
	brokerTokens = "tls/operator.token"
)

// maxSeeds is the largest number of metadata voters. Further brokers join.
const maxSeeds = 5

const (
	configHeader   = "# `trunkline cluster init` replaces this file. Make changes in settings.yaml in its directory.\n"
	settingsHeader = "# Configuration keys for all brokers (see `man trunklined`). {host} and {id} stand for each broker's own.\n" +
		"# HOST/settings.yaml overrides them for one broker. After a change, run `trunkline cluster init` again.\n"
)

// managedKeys cannot be set in settings.yaml, because the certificates, the context or the installer depend on them.
var managedKeys = []string{
	"cluster", "broker", "zone", "advertise", "seeds", "members", "join", "tls.ca", "tls.cert", "tls.key", "tls.dev_dir", "auth.tokens_file",
}

var errClientCA = errors.New("tls.client_ca would lock out every client without a certificate, including the operator: " +
	"give those clients an entry in listeners with its own client_ca")

//go:embed install.sh.tmpl
var installerText string

// settings is a YAML mapping of configuration keys.
type settings = map[string]any

// configure plans the files of a broker, and reports whether they must be installed again.
func (r *run) configure(b Broker) (changed bool, err error) {
	config := r.inventory.defaults(b)
	for _, name := range []string{settingsFile, b.file(settingsFile)} {
		own, err := parseSettings(r.read(name), b)
		if err != nil {
			return false, fmt.Errorf("%s: %w", r.path(name), err)
		}
		merge(config, own)
	}
	encrypted, err := r.encryptArchive(config)
	if err != nil {
		return false, err
	}
	r.put(b.file(brokerConfig), encode(configHeader, config), public)
	r.put(b.file(brokerCA), r.read(caFile), public)
	r.put(b.file(brokerTokens), r.brokerTokens(), secret)

	files := map[string]string{}
	for _, name := range []string{brokerConfig, brokerCA, brokerCert, brokerKey, brokerTokens} {
		files[name] = shellQuote(string(r.read(b.file(name))))
	}
	if key := r.read(archiveKeyFile); key != nil { // A copy may need it only as restore.key_file.
		r.put(b.file(brokerArchiveKey), key, secret)
		files[brokerArchiveKey] = shellQuote(string(key))
	}
	var script bytes.Buffer
	err = template.Must(template.New("").Parse(installerText)).Execute(&script, map[string]any{
		"Broker": b, "Files": files, "Adopted": r.Adopt != "" && b.Host == r.Hosts[0], "DataDir": shellQuote(fmt.Sprint(config["data_dir"])),
		"Encrypted": encrypted,
	})
	return r.put(b.file(installerFile), script.Bytes(), secret), err
}

// brokerTokens returns the brokers' auth.tokens_file, which has the hashes of the operator's tokens. A token that brokers
// already hold in clear stays so, because a hash would not make it secret again, and their release may not read hashes.
func (r *run) brokerTokens() (text []byte) {
	if r.brokersHoldToken() {
		return r.read(tokenFile)
	}
	for line := range bytes.Lines(r.read(tokenFile)) {
		if token := bytes.TrimSpace(line); len(token) > 0 && token[0] != '#' {
			text = fmt.Appendf(text, "sha256:%x\n", sha256.Sum256(token))
		}
	}
	return text
}

func (r *run) brokersHoldToken() bool {
	return slices.ContainsFunc(r.inventory.Brokers, func(b Broker) bool { return bytes.Equal(r.read(b.file(brokerTokens)), r.read(tokenFile)) })
}

func shellQuote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

func (inv *inventory) defaults(b Broker) settings {
	var seeds []string
	for _, seed := range inv.Brokers[:min(len(inv.Brokers), maxSeeds)] {
		seeds = append(seeds, net.JoinHostPort(seed.Host, "7401"))
	}
	config := settings{
		"cluster": inv.Cluster, "broker": b.ID, "advertise": b.Host, "seeds": seeds, "data_dir": "/var/lib/trunkline", "admin_tls": true,
		"tls":  settings{"ca": configDir + brokerCA, "cert": configDir + brokerCert, "key": configDir + brokerKey},
		"auth": settings{"access_control": true, "tokens_file": configDir + brokerTokens},
	}
	if b.Zone != "" {
		config["zone"] = b.Zone
	}
	if inv.Kafka {
		config["kafka"] = settings{"listen": "0.0.0.0:9092", "tls": true}
	}
	if inv.MQTT {
		config["mqtt"] = settings{"tls_listen": "0.0.0.0:8883"}
	}
	return config
}

func parseSettings(text []byte, b Broker) (s settings, err error) {
	expanded := strings.NewReplacer("{host}", b.Host, "{id}", fmt.Sprint(b.ID)).Replace(string(text))
	if err := yaml.Unmarshal([]byte(expanded), &s); err != nil {
		return nil, err
	}
	for _, key := range managedKeys {
		if take(s, key) != "" {
			return nil, fmt.Errorf("remove %s, which `trunkline cluster init` manages", key)
		}
	}
	if take(s, "tls.client_ca") != "" {
		return nil, errClientCA
	}
	return s, checkKeys(s, "")
}

// take removes a key such as "tls.ca", and returns its value as text, or "" if it was not set.
func take(s settings, key string) string {
	if name, rest, nested := strings.Cut(key, "."); nested {
		section, ok := s[name].(settings)
		value := take(section, rest)
		if ok && len(section) == 0 {
			delete(s, name)
		}
		return value
	}
	value := s[key]
	delete(s, key)
	if value == nil {
		return ""
	}
	return fmt.Sprint(value)
}

// merge skips empty values, so that a section whose lines are all commented out does not turn authentication off.
func merge(into, from settings) {
	for key, value := range from {
		old, wasSection := into[key].(settings)
		if section, ok := value.(settings); ok && wasSection {
			merge(old, section)
		} else if value != nil {
			into[key] = value
		}
	}
}

func encode(header string, s settings) []byte {
	text := bytes.NewBufferString(header)
	if len(s) > 0 { // nothing could be appended to "{}"
		enc := yaml.NewEncoder(text)
		enc.SetIndent(2)
		_, _ = enc.Encode(s), enc.Close() // the values are plain data
	}
	return text.Bytes()
}
