//go:build linux

// Package deploy tests a release in a Debian guest under QEMU's software emulation. The guest has no network device. It runs
// the tests of the package inside, which this package starts through a serial port. make test-deploy builds the disks.
package deploy

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

var disks = flag.String("guest", "", "the directory with the kernel and the disks of the guest")

// bootTimeMax limits the time from a boot to the end of the guest's test.
const bootTimeMax = 2 * time.Hour

// guest is a machine whose disks outlast its boots. Its disk /dev/vdc is empty at first.
type guest struct {
	t       *testing.T
	dir     string // has the disks that the guest can write
	options string // additional options of the kernel
}

func newGuest(t *testing.T) *guest {
	if *disks == "" {
		t.Skip("make test-deploy runs this test")
	}
	g := &guest{t: t, dir: t.TempDir()}
	g.createDisk("-b", filepath.Join(*disks, "root.img"), "-F", "raw", "root.qcow2")
	g.createDisk("data.qcow2", "4G")
	return g
}

func (g *guest) createDisk(args ...string) {
	cmd := exec.Command("qemu-img", append([]string{"create", "-f", "qcow2"}, args...)...)
	cmd.Dir = g.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		g.t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
}

// command chooses a processor without AVX, because QEMU emulates those instructions more slowly than their alternatives.
func (g *guest) command(ctx context.Context) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "qemu-system-x86_64", "-nodefaults", "-display", "none", "-no-reboot", "-nic", "none",
		"-accel", "tcg,thread=multi", "-cpu", "Westmere", "-smp", "2", "-m", "10G",
		"-kernel", filepath.Join(*disks, "kernel"), "-initrd", filepath.Join(*disks, "initrd"),
		"-append", "root=/dev/vda rw console=ttyS0 quiet panic=1 mitigations=off "+g.options, "-serial", "file:console.log",
		"-drive", "if=virtio,file=root.qcow2",
		"-drive", "if=virtio,format=raw,readonly=on,file="+filepath.Join(*disks, "project.img"),
		"-drive", "if=virtio,file=data.qcow2",
		"-device", "virtio-rng", "-device", "virtio-serial",
		"-chardev", "stdio,id=shell", "-device", "virtserialport,chardev=shell,name=shell")
	cmd.Dir = g.dir
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// exitMark precedes the exit code of the guest's test.
const exitMark = "the test has exited with "

// run boots the guest, runs a test of the package inside, and passes each line of the output to handle. It cuts the power
// when the test has ended or handle returns false. Killing QEMU loses the guest's page cache. After a cut, handle also gets
// the remaining complete lines, which have the acknowledgements that are most at risk.
func (g *guest) run(test, flags string, handle func(line string) (goesOn bool)) {
	g.t.Helper()
	ctx, cancel := context.WithTimeout(g.t.Context(), bootTimeMax)
	defer cancel()
	qemu := g.command(ctx)
	input, err := qemu.StdinPipe()
	must(g.t, err)
	output, err := qemu.StdoutPipe()
	must(g.t, err)
	must(g.t, qemu.Start())
	defer func() {
		cancel()
		_ = qemu.Wait() // it was killed
	}()
	_, err = io.WriteString(input, fmt.Sprintf("/project/inside.test -test.v -test.run '^%s$' %s </dev/null; echo %s$?\n", test, flags, exitMark))
	must(g.t, err)

	hasPassed := false
	lines := bufio.NewReader(output)
	for {
		line, err := lines.ReadString('\n')
		if err != nil {
			break
		}
		line = strings.TrimSuffix(line, "\n")
		if code, hasExited := strings.CutPrefix(line, exitMark); hasExited {
			if code != "0" || !hasPassed {
				g.t.Fatalf("%s has not passed in the guest, and has the exit code %s", test, code)
			}
			return
		}
		hasPassed = hasPassed || strings.HasPrefix(line, "--- PASS: "+test+" ")
		if !handle(line) {
			cancel()
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return
	}
	console, _ := os.ReadFile(filepath.Join(g.dir, "console.log"))
	g.t.Fatalf("the guest has stopped during %s (%v); its console:\n%s", test, ctx.Err(), console)
}

// show copies a line of the guest to the test's output. The prefix hides the guest's results from go test.
func (g *guest) show(line string) (goesOn bool) {
	_, _ = fmt.Fprintln(g.t.Output(), "|", line)
	return true
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// slowClock makes the guest's clock run at about half speed. The kernel gets twice the usual frequency of the processor's
// counter, and no other clock to check it against. Otherwise the heartbeats of four brokers and of Kubernetes need more CPU
// time than the guest has.
const slowClock = "tsc_early_khz=5000000 tsc=reliable pmtmr=0"

func TestGuest(t *testing.T) {
	for _, name := range []string{"Systemd", "Docker", "Clock", "Kubernetes"} {
		t.Run(name, func(t *testing.T) {
			g := newGuest(t)
			if name == "Kubernetes" {
				g.options = slowClock
			}
			g.run("Test"+name, "", g.show)
		})
	}
}
