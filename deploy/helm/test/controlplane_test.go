//go:build helm

package helm_test

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/wait"
)

const (
	namespace   = "trunkline"
	inNamespace = "/api/v1/namespaces/" + namespace
	apiPort     = "6443"
	// patience bounds each wait for something that must happen.
	patience = 4 * time.Minute
)

type object = map[string]any

func toJSON(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

func fromJSON[T any](t *testing.T, text string) (v T) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(text), &v))
	return v
}

func output(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s%s", cmd.Args[0], err, out, &stderr)
	}
	return string(out), err
}

func try(command ...string) (string, error) { return output(exec.Command(command[0], command[1:]...)) }

func run(t *testing.T, command ...string) string {
	t.Helper()
	out, err := try(command...)
	require.NoError(t, err, command)
	return out
}

func await(t *testing.T, check func() error) {
	t.Helper()
	err := check()
	for end := time.Now().Add(patience); err != nil && time.Now().Before(end) && wait.For(t.Context(), time.Second); {
		err = check()
	}
	require.NoError(t, err)
}

// controlPlane is a real etcd, API server, controller manager and scheduler.
type controlPlane struct {
	dir, host, token string
	http             *http.Client
}

// startControlPlane also points kubectl and helm at it.
func startControlPlane(t *testing.T, dir, host string) *controlPlane {
	c := &controlPlane{dir: dir, host: host, token: rand.Text()}
	c.shell(t, `openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -addext subjectAltName=IP:`+host+` -keyout api.key -out api.crt
		echo `+c.token+`,admin,1,system:masters >tokens`)
	c.http = &http.Client{Transport: &http.Transport{TLSClientConfig: trusting(t, filepath.Join(dir, "api.crt"))}}
	config := fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: test, users: [{name: test, user: {token: %q}}],
		clusters: [{name: test, cluster: {server: "https://%s:%s", certificate-authority: api.crt}}],
		contexts: [{name: test, context: {cluster: test, user: test, namespace: %s}}]}`, c.token, host, apiPort, namespace)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "kubeconfig"), []byte("---\n"+config), 0o600))
	t.Setenv("KUBECONFIG", filepath.Join(dir, "kubeconfig"))
	t.Setenv("HOME", dir)
	t.Setenv("NO_PROXY", "*")

	c.start(t, "etcd", "--data-dir etcd")
	c.start(t, "kube-apiserver", "--bind-address "+host+" --advertise-address "+host+" --secure-port "+apiPort+`
		--etcd-servers http://127.0.0.1:2379 --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens
		--authorization-mode RBAC --service-account-key-file api.key --service-account-signing-key-file api.key
		--service-account-issuer test --service-cluster-ip-range 192.0.2.0/24
		--disable-admission-plugins TaintNodesByCondition --feature-gates PodTopologyLabelsAdmission=true`)
	await(t, func() error { return c.call("GET", "/readyz", nil, nil) })
	const common = "--kubeconfig kubeconfig --secure-port 0 --leader-elect=false"
	c.start(t, "kube-scheduler", common)
	c.start(t, "kube-controller-manager", common+" --root-ca-file api.crt --controllers statefulset,job,serviceaccount,disruption,"+
		"garbagecollector,endpointslice,persistentvolume-binder,pvc-protection,root-ca-cert-publisher")
	c.addHardware(t)
	return c
}

func trusting(t *testing.T, caFile string) *tls.Config {
	ca, err := os.ReadFile(caFile)
	require.NoError(t, err)
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(ca)
	return config
}

func (c *controlPlane) shell(t *testing.T, script string) {
	t.Helper()
	run(t, "env", "-C", c.dir, "sh", "-ec", script)
}

func (c *controlPlane) start(t *testing.T, program, flags string) {
	log, err := os.Create(filepath.Join(c.dir, program+".log"))
	require.NoError(t, err)
	defer log.Close()
	cmd := exec.Command(program, strings.Fields(flags)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = c.dir, log, log
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
}

// addHardware registers six nodes in three zones, and enough volumes that none is used twice.
func (c *controlPlane) addHardware(t *testing.T) {
	for i := range 6 {
		name := fmt.Sprint("node-", i)
		labels := object{"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": fmt.Sprint("zone-", i%3)}
		require.NoError(t, c.call("POST", "/api/v1/nodes", object{
			"metadata": object{"name": name, "labels": labels},
			"status":   object{"capacity": object{"cpu": "4", "memory": "16Gi", "pods": "10"}},
		}, nil))
	}
	for i := range 16 {
		name := fmt.Sprint("volume-", i)
		dir := filepath.Join(c.dir, name)
		require.NoError(t, os.MkdirAll(filepath.Join(dir, "lost+found"), 0o700))
		require.NoError(t, c.call("POST", "/api/v1/persistentvolumes", object{
			"metadata": object{"name": name},
			"spec":     object{"capacity": object{"storage": "20Gi"}, "accessModes": []string{"ReadWriteOnce"}, "hostPath": object{"path": dir}},
		}, nil))
	}
}

func (c *controlPlane) request(method, path string, body any) (io.ReadCloser, error) {
	var content io.Reader
	if body != nil {
		content = strings.NewReader(toJSON(body))
	}
	req, err := http.NewRequest(method, "https://"+c.host+":"+apiPort+path, content)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+c.token)
	if method == "PATCH" {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= 300 {
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, text)
	}
	return resp.Body, nil
}

func (c *controlPlane) call(method, path string, body, result any) error {
	r, err := c.request(method, path, body)
	if err != nil {
		return err
	}
	defer r.Close()
	text, err := io.ReadAll(r)
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(text, result)
}
