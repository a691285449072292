//go:build helm

package helm_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// These types are the parts of Kubernetes' API that the chart uses.
type (
	metadata struct {
		Name, UID, DeletionTimestamp string
		Labels, Annotations          map[string]string
	}
	pod struct {
		Metadata metadata
		Spec     struct {
			NodeName, RestartPolicy, ServiceAccountName string
			TerminationGracePeriodSeconds               int
			SecurityContext                             struct{ RunAsUser, RunAsGroup, FSGroup int }
			InitContainers, Containers                  []container
			Volumes                                     []volume
		}
	}
	container struct {
		Image         string
		Command, Args []string
		Env           []struct {
			Name, Value string
			ValueFrom   struct{ FieldRef struct{ FieldPath string } }
		}
		VolumeMounts []struct {
			Name, MountPath, SubPath string
			ReadOnly                 bool
		}
		StartupProbe, LivenessProbe, ReadinessProbe *probe
		Lifecycle                                   struct {
			PreStop struct{ Exec struct{ Command []string } }
		}
	}
	probe struct {
		HTTPGet struct {
			Scheme, Path string
			Port         int
		}
		PeriodSeconds, TimeoutSeconds, FailureThreshold int
	}
	volume struct {
		Name                                                                                  string
		PersistentVolumeClaim, ConfigMap, Secret, Projected, ServiceAccountToken, DownwardAPI *volumeSource
	}
	volumeSource struct {
		Name, SecretName, ClaimName, Path string
		DefaultMode                       os.FileMode
		Items                             []struct{ Key, Path string }
		Sources                           []volume
	}
)

// environment resolves the downward API, and references to earlier variables.
func (p *pod) environment(c container) (env []string) {
	fields := map[string]string{"metadata.name": p.Metadata.Name}
	for key, value := range p.Metadata.Labels {
		fields["metadata.labels['"+key+"']"] = value
	}
	var references []string
	for _, e := range c.Env {
		value := cmp.Or(strings.NewReplacer(references...).Replace(e.Value), fields[e.ValueFrom.FieldRef.FieldPath])
		references = append(references, "$("+e.Name+")", value)
		env = append(env, e.Name+"="+value)
	}
	return env
}

// prepareVolumes creates each volume under its name in the pod's directory, owned by root and the pod's fsGroup.
func (w *worker) prepareVolumes() (err error) {
	group := w.Spec.SecurityContext.FSGroup
	for _, v := range w.Spec.Volumes {
		dir := filepath.Join(w.dir, v.Name)
		if v.PersistentVolumeClaim != nil {
			var claim struct{ Spec struct{ VolumeName string } }
			if err := w.api.call("GET", inNamespace+"/persistentvolumeclaims/"+v.PersistentVolumeClaim.ClaimName, nil, &claim); err != nil {
				return err
			}
			err = errors.Join(err, os.MkdirAll(w.dir, 0o755), os.Symlink(filepath.Join(w.api.dir, claim.Spec.VolumeName), dir),
				os.Chown(dir, 0, group), os.Chmod(dir, 0o775|os.ModeSetgid))
			continue
		}
		files := map[string][]byte{}
		err = errors.Join(err, w.project(v, files), os.MkdirAll(dir, 0o755))
		for name, content := range files {
			file := filepath.Join(dir, name)
			err = errors.Join(err, os.WriteFile(file, content, cmp.Or(v.Projected, v.Secret, v.ConfigMap).DefaultMode), os.Chown(file, 0, group))
		}
	}
	return err
}

// project adds the contents of a volume to files.
func (w *worker) project(v volume, files map[string][]byte) (err error) {
	add := func(source *volumeSource, key string, content []byte) {
		if len(source.Items) == 0 {
			files[key] = content
		}
		for _, item := range source.Items {
			if item.Key == key {
				files[item.Path] = content
			}
		}
	}
	switch {
	case v.Projected != nil:
		for _, source := range v.Projected.Sources {
			err = errors.Join(err, w.project(source, files))
		}
	case v.Secret != nil:
		var secret struct{ Data map[string][]byte }
		err = w.api.call("GET", inNamespace+"/secrets/"+cmp.Or(v.Secret.Name, v.Secret.SecretName), nil, &secret)
		for key, content := range secret.Data {
			add(v.Secret, key, content)
		}
	case v.ConfigMap != nil:
		var configMap struct{ Data map[string]string }
		err = w.api.call("GET", inNamespace+"/configmaps/"+v.ConfigMap.Name, nil, &configMap)
		for key, content := range configMap.Data {
			add(v.ConfigMap, key, []byte(content))
		}
	case v.ServiceAccountToken != nil:
		var issued struct{ Status struct{ Token string } }
		err = w.api.call("POST", inNamespace+"/serviceaccounts/"+w.Spec.ServiceAccountName+"/token", object{}, &issued)
		files[v.ServiceAccountToken.Path] = []byte(issued.Status.Token)
	case v.DownwardAPI != nil:
		files["namespace"] = []byte(namespace)
	default:
		err = fmt.Errorf("volume %s has an unsupported source", v.Name)
	}
	return err
}

// command returns a command that runs in the pod's network, as its user, and in a read-only root that holds only the
// programs and the container's mounts.
func (w *worker) command(ctx context.Context, c container, argv ...string) *exec.Cmd {
	script := fmt.Sprintf(`bind() {
			if [ -d "$1" ]; then mkdir -p "root$2"; else install -D /dev/null "root$2"; fi
			mount --bind -o "$3" "$1" "root$2"
		}
		mkdir -p root; mount -t tmpfs -o mode=755 none root; mkdir root/etc
		echo nameserver %s >root/etc/resolv.conf
		printf '127.0.0.1 localhost\n%s %s.prod-brokers.%s.svc.cluster.local\n' >root/etc/hosts
		bind %q /usr/bin ro; bind /proc /proc rw
		`, w.api.host, w.address(), w.Metadata.Name, namespace, w.bin)
	for _, m := range c.VolumeMounts {
		access := "rw"
		if m.ReadOnly {
			access = "ro"
		}
		script += fmt.Sprintln("bind", filepath.Join(m.Name, m.SubPath), m.MountPath, access)
	}
	script += `mount -o remount,ro,bind root; exec "$@"`
	user := w.Spec.SecurityContext
	all := slices.Concat(w.lab.Enter(w.host), []string{"unshare", "--mount", "sh", "-ec", script, "sh"},
		[]string{"env", "-i", "PATH=/usr/bin", "KUBERNETES_SERVICE_HOST=" + w.api.host, "KUBERNETES_SERVICE_PORT=" + apiPort}, w.environment(c),
		[]string{"unshare", "--root=root", fmt.Sprint("--setuid=", user.RunAsUser), fmt.Sprint("--setgid=", user.RunAsGroup)}, argv)
	cmd := exec.CommandContext(ctx, all[0], all[1:]...)
	cmd.Dir = w.dir
	return cmd
}
