package kubernetes

import (
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// pod is a member of a StatefulSet. Its processes have a read-only root with only the image and the volumes.
type pod struct {
	t          *testing.T
	network    *network
	name, host string
	spec       podSpec
	container  container
	root       string
	mounts     []string // commands

	address netip.Addr
	process *exec.Cmd
}

func newPod(n *network, m manifest, set string, ordinal int) *pod {
	spec := m["StatefulSet/"+set].Spec
	if spec.PodManagementPolicy != "Parallel" || !m["Service/"+spec.ServiceName].Spec.PublishNotReadyAddresses {
		n.t.Fatalf("the pods of %s must start together, and have their names before they are ready", set)
	}
	p := &pod{t: n.t, network: n, name: fmt.Sprint(set, "-", ordinal), spec: spec.Template.Spec, root: n.t.TempDir()}
	p.host = p.name + "." + spec.ServiceName + domain
	p.container = p.spec.Containers[0]
	p.mount("--rbind", "/dev", "/dev")
	p.mount("-t proc", "proc", "/proc")
	writeFile(p.t, p.root+"/etc/resolv.conf", resolvConf, 0o644)
	p.addImage()
	for _, mount := range p.container.VolumeMounts {
		p.addVolume(m, mount.Name, mount.MountPath)
	}
	p.attach()
	return p
}

func (p *pod) attach() {
	p.address = p.network.attach(p.host)
	writeFile(p.t, p.root+"/etc/hosts", fmt.Sprintf("127.0.0.1 localhost\n%s %s %s\n", p.address, p.host, p.name), 0o644)
}

func (p *pod) mount(options, source, target string) {
	must(p.t, os.MkdirAll(p.root+target, 0o755))
	p.mounts = append(p.mounts, fmt.Sprintf("mount %s '%s' '%s'", options, source, p.root+target))
}

func (p *pod) addImage() {
	if !strings.HasPrefix(p.container.Image, "zookeeper:") {
		p.mount("--bind -r", harness.Binary(""), "/usr/bin")
		return
	}
	for _, pattern := range []string{"/usr", "/bin", "/lib*", "/etc/alternatives", "/etc/java*"} {
		folders, err := filepath.Glob(pattern)
		must(p.t, err)
		for _, folder := range folders {
			p.mount("--bind -r", folder, folder)
		}
	}
	writeFile(p.t, p.root+"/opt/zkServer.sh", readFile(p.t, "testdata/zkServer.sh"), 0o755)
}

func (p *pod) addVolume(m manifest, name, path string) {
	var v volume // a claim has no entry
	if i := slices.IndexFunc(p.spec.Volumes, func(v volume) bool { return v.Name == name }); i >= 0 {
		v = p.spec.Volumes[i]
	}
	switch {
	case v.ConfigMap.Name != "":
		p.project(path, m["ConfigMap/"+v.ConfigMap.Name].Data, 0o644)
	case v.Secret.SecretName != "":
		p.project(path, m["Secret/"+v.Secret.SecretName].Data, v.Secret.DefaultMode)
	case v.Projected.Sources != nil:
		for _, source := range v.Projected.Sources {
			p.project(path, m["ConfigMap/"+source.ConfigMap.Name].Data, 0o644)
			if file := source.ServiceAccountToken.Path; file != "" {
				p.project(path, map[string]string{file: m["ServiceAccount/default"].Data["token"]}, 0o640)
			}
		}
	default:
		must(p.t, os.MkdirAll(p.disk(name)+"/lost+found", 0o700))
		p.mount("--bind", p.disk(name), path)
		shell(p.t, "chgrp -R %d '%s'; chmod -R g+rwxs '%[2]s'", p.spec.SecurityContext.FSGroup, p.disk(name))
	}
}

func (p *pod) disk(volume string) string { return p.root + "-" + volume }

// project writes files as the kubelet does: they are links, and belong to root and to the pod's group.
func (p *pod) project(path string, files map[string]string, mode os.FileMode) {
	for name, content := range files {
		file := writeFile(p.t, filepath.Join(p.root, path, "..data", name), content, mode)
		must(p.t, os.Chown(file, 0, p.spec.SecurityContext.FSGroup))
		must(p.t, os.Symlink("..data/"+name, filepath.Join(p.root, path, name)))
	}
}

func (p *pod) environment() []string {
	env := []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin:/opt"}
	var references []string
	for _, v := range p.container.Env {
		value := strings.NewReplacer(references...).Replace(v.Value)
		if v.ValueFrom.FieldRef.FieldPath == "metadata.name" {
			value = p.name
		}
		references = append(references, "$("+v.Name+")", value)
		env = append(env, v.Name+"="+value)
	}
	return env
}

// command is like "kubectl exec". Its mounts exist only for itself.
func (p *pod) command(args ...string) *exec.Cmd {
	user := p.spec.SecurityContext
	script := fmt.Sprintf(`mount --bind -r "$0" "$0"; %s; exec chroot --userspec=%d:%d --groups=%d "$0" "$@"`,
		strings.Join(p.mounts, "; "), user.RunAsUser, user.RunAsGroup, user.FSGroup)
	cmd := exec.Command("ip", append([]string{"netns", "exec", p.address.String(), "sh", "-ec", script, p.root}, args...)...)
	cmd.Env = p.environment()
	return cmd
}

func (p *pod) commandLine() []string {
	if p.container.Command == nil {
		return append([]string{"/usr/bin/trunkline-server"}, p.container.Args...)
	}
	return slices.Concat(p.container.Command, p.container.Args)
}

func (p *pod) start() {
	p.process = p.command(p.commandLine()...)
	start(p.t, p.name, p.process)
}

func (p *pod) stop() {
	must(p.t, p.process.Process.Signal(syscall.SIGTERM))
	grace := time.AfterFunc(harness.Patience, func() { _ = p.process.Process.Kill() })
	_ = p.process.Wait()
	if !grace.Stop() {
		p.t.Errorf("%s had to be killed", p.name)
	}
	p.network.detach(p.address)
}

// replace is a step of a rolling update: the new pod has the same name and volumes, and another address.
func (p *pod) replace() {
	p.stop()
	p.attach()
	p.start()
	p.awaitReady()
}

func (p *pod) awaitReady() {
	p.t.Helper()
	await(p.t, p.name+" is ready", func() bool { return p.passes(p.container.ReadinessProbe) })
}

func (p *pod) passes(check probe) bool {
	if check.Exec.Command != nil {
		return p.command(check.Exec.Command...).Run() == nil
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Duration(check.TimeoutSeconds) * time.Second}
	answer, err := client.Get(fmt.Sprintf("http://%s:%d%s", p.address, p.port(check.HTTPGet.Port), check.HTTPGet.Path))
	if err != nil {
		return false
	}
	defer answer.Body.Close()
	return answer.StatusCode == http.StatusOK
}

func (p *pod) port(name string) int {
	for _, port := range p.container.Ports {
		if port.Name == name {
			return port.ContainerPort
		}
	}
	p.t.Fatalf("%s has no port %s", p.name, name)
	return 0
}

// cli runs the command line client in a broker's pod.
func (p *pod) cli(args string) string {
	p.t.Helper()
	return output(p.t, p.command(strings.Fields("trunkline "+args)...))
}
