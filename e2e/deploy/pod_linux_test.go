package deploy

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

type pod struct {
	Metadata metadata
	Spec     struct {
		InitContainers, Containers    []containerSpec
		Volumes                       []volume
		SecurityContext               struct{ RunAsUser, RunAsGroup, FSGroup int }
		TerminationGracePeriodSeconds int
	}
}

type containerSpec struct {
	Image         string
	Command, Args []string
	Env           []struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef        struct{ FieldPath string }
			ConfigMapKeyRef struct{ Name, Key string }
		}
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts []struct {
		Name, MountPath string
		ReadOnly        bool
	}
	Lifecycle struct {
		PreStop struct{ Sleep struct{ Seconds int } }
	}
	SecurityContext                             struct{ ReadOnlyRootFilesystem bool }
	StartupProbe, LivenessProbe, ReadinessProbe *probe
}

type probe struct {
	HTTPGet                                         struct{ Scheme, Port, Path string }
	PeriodSeconds, TimeoutSeconds, FailureThreshold int
}

type volume struct {
	Name                  string
	PersistentVolumeClaim struct{ ClaimName string }
	Secret                struct {
		SecretName  string
		DefaultMode os.FileMode
		Items       []struct{ Key, Path string }
	}
}

// prepare creates a volume's directory with the owner and modes that a kubelet would give it.
func (p pod) prepare(base string, v volume) (string, error) {
	dir, group := filepath.Join(base, p.Metadata.UID+"-"+v.Name), p.Spec.SecurityContext.FSGroup
	if name := v.PersistentVolumeClaim.ClaimName; name != "" {
		var claim struct{ Metadata metadata }
		if err := api("GET", p.Metadata.path("persistentvolumeclaims", name), nil, &claim); err != nil {
			return "", err
		}
		if claim.Metadata.DeletionTimestamp != "" {
			return "", errors.New("the claim is being deleted")
		}
		dir = filepath.Join(base, claim.Metadata.UID)
	}
	err := errors.Join(os.MkdirAll(dir, 0o755), os.Chown(dir, 0, group), os.Chmod(dir, 0o775|os.ModeSetgid))
	if v.Secret.SecretName == "" || err != nil {
		return dir, err
	}
	var secret struct{ Data map[string][]byte }
	err = api("GET", p.Metadata.path("secrets", v.Secret.SecretName), nil, &secret)
	files := maps.Clone(secret.Data)
	if len(v.Secret.Items) > 0 {
		files = map[string][]byte{}
		for _, item := range v.Secret.Items {
			files[item.Path] = secret.Data[item.Key]
		}
	}
	for name, content := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), content, v.Secret.DefaultMode))
	}
	return dir, err
}

// resolve combines a container's specification with its image.
func (p pod) resolve(spec containerSpec, ip string, volumes map[string]string) (container, error) {
	stage, known := map[string]string{"fairlane:latest": "", releasedImage: "", "fairlane-worker:latest": "worker"}[spec.Image]
	if !known || !spec.SecurityContext.ReadOnlyRootFilesystem {
		return container{}, fmt.Errorf("the image %s is unknown or writable", spec.Image)
	}
	c, err := fromImage(stage)
	c.name, c.ip, c.cmd = p.Metadata.Name, ip, spec.Args
	c.user = fmt.Sprintf("%d:%d", p.Spec.SecurityContext.RunAsUser, p.Spec.SecurityContext.RunAsGroup)
	if spec.Command != nil {
		c.entrypoint = spec.Command
	}
	fields := map[string]string{"metadata.name": p.Metadata.Name, "status.podIP": ip}
	var defined []string // only earlier variables are expanded
	for _, e := range spec.Env {
		var config struct{ Data map[string]string }
		ref := e.ValueFrom.ConfigMapKeyRef
		if ref.Name != "" {
			err = errors.Join(err, api("GET", p.Metadata.path("configmaps", ref.Name), nil, &config))
		}
		value := cmp.Or(strings.NewReplacer(defined...).Replace(e.Value), fields[e.ValueFrom.FieldRef.FieldPath], config.Data[ref.Key])
		c.env, defined = append(c.env, e.Name+"="+value), append(defined, "$("+e.Name+")", value)
	}
	for _, m := range spec.VolumeMounts {
		c.mounts = append(c.mounts, mount{volumes[m.Name], m.MountPath, m.ReadOnly})
	}
	return c, err
}

func (s containerSpec) passes(p *probe, ip string) bool {
	if p == nil {
		return true
	}
	client := http.Client{Transport: insecure.Transport, Timeout: time.Duration(p.TimeoutSeconds) * time.Second}
	for _, port := range s.Ports {
		if port.Name != p.HTTPGet.Port {
			continue
		}
		if response, err := client.Get(fmt.Sprintf("%s://%s:%d%s", p.HTTPGet.Scheme, ip, port.ContainerPort, p.HTTPGet.Path)); err == nil {
			response.Body.Close()
			return response.StatusCode < 400
		}
	}
	return false
}
