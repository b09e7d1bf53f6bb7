package program

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/remote"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/journal"
)

// checkup looks at a server from outside, and at its data directory where it is on this machine.
type checkup struct {
	shell *shell.Shell
	doctor.Report
	http, data string
}

// dataDefault is the server's default data directory.
const dataDefault = "trunkline-data"

func (a *app) doctorCommand() *cobra.Command {
	d := &checkup{shell: a.shell}
	cmd := &cobra.Command{
		Use:   "doctor [--http HOST:PORT] [--data DIR]",
		Short: "Check a server and suggest fixes",
		Long: "Check the connection, authentication, version, health, plugins, cluster, topics, groups, bridges, mirrors and schema\n" +
			"registry. On the server's own machine, also check its data directory: free space, permissions, and the limit on open\n" +
			"files. The exit code is 10 if there are errors, and otherwise 0, even with warnings.\n\n" +
			"If a group's oldest unprocessed record is more than 10 seconds old, the command samples the group twice within 3\n" +
			"seconds. It warns if a member has committed nothing in between, or if the lag grows. A group with lag but no members\n" +
			"produces only a note. The command also warns about records that a group has given up on, or that were deleted before\n" +
			"the group read them.\n\n" +
			"If you lack the permission for a check, the command skips the check and prints a note. It does the same with checks\n" +
			"that would wait while the voters have no majority.",
		Args: shell.ArgCount(0, 0), DisableFlagsInUseLine: true,
	}
	cmd.Flags().StringVar(&d.http, "http", "", "the server's HTTP address, `HOST:PORT`; default is the address that the server reports; - skips the check")
	cmd.Flags().StringVar(&d.data, "data", "", "the server's data `DIR`, on this machine; default is ./trunkline-data where it exists")
	a.shell.DeclareRegistry(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		err = a.shell.Resolve(cmd.Context())
		if err != nil {
			return err
		}
		_, err = a.shell.Target.Addresses()
		if err != nil {
			return shell.AsUsage(err)
		}
		d.examine(cmd.Context())
		if err := cmd.Context().Err(); err != nil {
			return err
		}
		return d.report()
	}
	return cmd
}

func (d *checkup) examine(ctx context.Context) {
	c := d.connect(ctx)
	if c == nil {
		d.directory(nil)
		return
	}
	defer c.Close()
	d.login(ctx, c)
	d.versions(c)
	if at := d.httpOf(c); at != "" {
		d.health(ctx, at)
	}
	broker := remote.Broker{Client: c}
	d.Examine(ctx, broker, broker)
	d.registry(ctx)
	info := c.Info()
	d.directory(&info)
}

// registry checks the schema registry of the CLI, which may differ from the server's registry.
func (d *checkup) registry(ctx context.Context) {
	registry, err := d.shell.Registry()
	if registry != nil {
		defer registry.Close()
		err = registry.Check(ctx)
	}
	if err != nil {
		d.Warn("schemas", "check the registry, and the --schema-registry flags or the context", "this client cannot decode records: %v", err)
	} else if registry != nil {
		d.OK("schemas", "the schema registry responds to this client")
	}
}

func (d *checkup) connect(ctx context.Context) *trunkline.Client {
	limit, cancel := context.WithTimeout(ctx, doctor.Patience)
	defer cancel()
	c, err := d.shell.Target.Dial(limit, trunkline.WithoutRetry()) // to report each failure
	if limit.Err() != nil {
		if at := shell.HTTPPort(ctx, d.shell.Target); at != "" {
			d.Fail("connection", shell.ClientPort(at), "%s is a server's HTTP port", at)
			return nil
		}
	}
	untrusted, _ := errors.AsType[*trunkline.TLSError](err)
	refusal, _ := errors.AsType[*trunkline.ServerError](err)
	switch {
	case untrusted != nil:
		d.Fail("tls", untrusted.Fix, "%s: %s", untrusted.Address, untrusted.What)
	case errors.Is(err, trunkline.ErrNotAuthenticated):
		d.Fail("login", refusal.Hint(), "%s", refusal.What())
	case errors.Is(err, trunkline.ErrNoToken), errors.Is(err, errcode.Of(errcode.AuthUnavailable)):
		d.Fail("login", "run doctor as an administrator with a stored password or token, which shows the state of each provider", "%v", err)
	case err == nil:
		d.OK("connection", "%s answers as a Trunkline server", c.Address())
		return c
	case errors.Is(err, trunkline.ErrProtocol):
		d.Fail("connection", "name the port of a Trunkline server with -s; its ready line says which it is", "%v", err)
	case errors.Is(err, trunkline.ErrConnect):
		d.Fail("connection",
			"start the server, check that it listens there and that no firewall blocks it, or name another with -s"+shell.SilentAdvice(err), "%v", err)
	default:
		d.Fail("connection", "see the server's reason in the message", "%v", err)
	}
	return nil
}

// login reports the user, if the server has users or a login was given.
func (d *checkup) login(ctx context.Context, c *trunkline.Client) {
	if !c.Info().AuthRequired && !d.shell.Target.HasLogin() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, doctor.Patience)
	defer cancel()
	switch u, err := c.UserInfo(ctx, ""); {
	case !c.Info().AuthRequired && (err != nil || u.Name == ""): // tlfake does not support the request
		d.Warn("login", "if it should have users, as after the restore of an old backup, add them; see docs/guides/security.md",
			"the server has no users, so it ignores the credentials and accepts every client")
	case err != nil:
		d.Fail("login", "try again; if it persists, the server's log has details", "%v", err)
	case u.Admin:
		d.OK("login", "%s, an administrator", u.Name)
	default:
		d.Note("login", "log in as an administrator to check everything",
			"%s is not an administrator, so only the topics and groups that it may see are checked", u.Name)
	}
}

func (d *checkup) versions(c *trunkline.Client) {
	info := c.Info().Trunkline
	switch {
	case info.Protocol != trunkline.ProtocolVersion:
		d.Warn("version", "use the client that came with the server, because this client lacks its newer features",
			"the server speaks protocol %d, this client %d", info.Protocol, trunkline.ProtocolVersion)
	default:
		d.OK("version", "server %s, client %s, protocol %d", info.Version, version, info.Protocol)
	}
}

// sayHTTP is the advice if the server's HTTP address is unknown.
const sayHTTP = "give the HTTP address from the server's ready line with --http, or skip this check with --http -"

// httpOf returns the server's HTTP address as reachable from here, or "". It reports if HTTP cannot be checked, unless
// the user asked for that.
func (d *checkup) httpOf(c *trunkline.Client) string {
	if d.http == "-" {
		return ""
	}
	if d.http != "" {
		return d.http
	}
	info := c.Info()
	host, port, err := net.SplitHostPort(info.Trunkline.HTTP)
	if err != nil {
		d.Warn("health", sayHTTP, "not checked: the server names no address for HTTP")
		return ""
	}
	ip := net.ParseIP(host)
	here := net.ParseIP(info.ClientIP)
	dialledHost, dialledPort, _ := net.SplitHostPort(c.Address()) // the client has connected to it
	isForwarded := info.Port != 0 && dialledPort != strconv.Itoa(info.Port)
	switch {
	case isForwarded && (ip.IsUnspecified() || ip.IsLoopback()):
		d.Note("health", "name the address that leads to its HTTP port with --http HOST:PORT",
			"not checked: the server's port %d is %s from here, so port %s may be another server's", info.Port, dialledPort, port)
		return ""
	case ip.IsUnspecified():
		host = dialledHost
	case ip.IsLoopback() && !here.IsLoopback() && info.ClientIP != info.Host:
		d.Warn("health", "run doctor on the server's machine, or "+sayHTTP,
			"not checked: the server accepts HTTP from its own machine only, at %s", info.Trunkline.HTTP)
		return ""
	}
	return net.JoinHostPort(host, port)
}

func (d *checkup) health(ctx context.Context, at string) {
	ctx, cancel := context.WithTimeout(ctx, doctor.Patience)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+at+"/readyz", nil)
	if err != nil {
		d.Fail("health", "write --http HOST:PORT", "%v", err)
		return
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		d.Warn("health", sayHTTP, "no answer over HTTP: %v", err)
		return
	}
	defer answer.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(answer.Body, 4<<10)) // the received part is shown
	if answer.StatusCode != http.StatusOK {
		fix := "the server's log has details; plugins are restarted automatically"
		if strings.HasPrefix(string(text), string(errcode.StorageFull)+":") {
			fix = doctor.FixFull
		}
		d.Fail("health", fix, "/readyz says %d: %s", answer.StatusCode, strings.TrimSpace(string(text)))
		return
	}
	d.OK("health", "http://%s/readyz reports ready", at)
}

// directory looks at the data directory of a server on this machine: of the one that info is of, or, without it, of
// any.
func (d *checkup) directory(info *trunkline.ServerInfo) {
	path := d.data
	if path == "" {
		if _, err := os.Stat(dataDefault); err != nil {
			return // the server may be anywhere
		}
		path = dataDefault
	}
	properties, err := os.ReadFile(filepath.Join(path, "meta.properties"))
	if err != nil {
		what := fmt.Sprintf("%s cannot be read: %v", path, err)
		if errors.Is(err, fs.ErrNotExist) {
			what = path + " is not a data directory: it has no meta.properties"
		}
		d.Fail("data", "name the server's data directory with --data; its ready line says which it is", "%s", what)
		return
	}
	if info != nil && !belongs(string(properties), info) {
		const fix = "name this server's data directory with --data, on its machine"
		if d.data == "" {
			d.Warn("data", fix, "not checked: ./%s is another server's", path)
		} else {
			d.Fail("data", fix, "%s is another server's", path)
		}
		return
	}
	if _, err := os.Stat(filepath.Join(path, "given-up")); err == nil {
		d.Fail("data", "start the broker with an empty data directory; see docs/guides/recovery.md",
			"a recovery of the metadata has given up %s, so its broker does not start", path)
	}
	d.room(path)
	d.holder(path, strings.Contains(string(properties), "\njournal=true\n"))
	kept := filepath.Join(path, "logs", journal.KeptName)
	if _, err := os.Stat(kept); err == nil {
		d.Warn("data", "the server's log names the partitions; check their last records, then delete the file",
			"%s has records that a start could not restore", kept)
	}
}

// belongs reports whether a data directory with these properties may be the server's.
func belongs(properties string, info *trunkline.ServerInfo) bool {
	for row := range strings.Lines(properties) {
		key, value, _ := strings.Cut(strings.TrimSpace(row), "=")
		if key == "cluster.id" && value != info.Trunkline.Cluster || key == "broker.id" && value != string(info.Trunkline.Broker) {
			return false
		}
	}
	return true
}

// Below these parts of a disk there is little room, and below so many bytes a group of records may not fit.
const (
	roomLow    = 20 // a twentieth
	roomLowest = 100
	groupBytes = 1 << 20
)

func (d *checkup) room(path string) {
	disk, err := platform.DiskOf(path)
	if err != nil {
		d.Fail("disk", "check the mount", "%s: %v", path, err)
		return
	}
	free := disk.Free
	all := disk.Total
	what := fmt.Sprintf("%s of %s are free for %s", humanize.IBytes(free), humanize.IBytes(all), path)
	switch {
	case free < max(all/roomLowest, groupBytes) || disk.NoFiles:
		d.Fail("disk", doctor.FixFull, "%s", what)
	case free < all/roomLow:
		d.Warn("disk", doctor.FixFull, "%s", what)
	default:
		d.OK("disk", "%s", what)
	}
}

// filesLow is how many files a server should be able to open; a client and a segment cost one each.
const filesLow = 4096

// holder looks at the process that has the directory.
func (d *checkup) holder(path string, hasJournal bool) {
	text, err := os.ReadFile(filepath.Join(path, "LOCK"))
	pid, convErr := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || convErr != nil || !platform.IsRunning(pid) {
		d.Warn("process", "start the server, or name the directory of the running server", "no server uses %s now", path)
		if hasJournal {
			d.Warn("data", "start the same version and stop it cleanly before you roll back or copy a partition",
				"the server of %s did not stop cleanly, so its newest records may be only in the journal", path)
		}
		return
	}
	limit, err := openFiles(pid)
	switch {
	case runtime.GOOS != "linux": // only Linux shows the limits of another process
		d.OK("process", "pid %d has %s", pid, path)
	case err != nil:
		d.Warn("process", "run doctor as the server's user or as root", "pid %d has %s; its limits cannot be read: %v", pid, path, err)
	case limit < filesLow:
		d.Warn("process", "raise it: ulimit -n, or LimitNOFILE= of its systemd unit", "pid %d may open only %d files", pid, limit)
	default:
		d.OK("process", "pid %d has %s and may open %d files", pid, path, limit)
	}
}

// openFiles is how many files a process may have open.
func openFiles(pid int) (uint64, error) {
	f, err := os.Open(fmt.Sprintf("/proc/%d/limits", pid))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		if rest, ok := strings.CutPrefix(lines.Text(), "Max open files"); ok && len(strings.Fields(rest)) > 0 {
			return strconv.ParseUint(strings.Fields(rest)[0], 10, 64)
		}
	}
	return 0, errors.Join(errors.New("no line on open files"), lines.Err())
}

// report prints the results. It returns ErrUnhealthy if a check failed.
func (d *checkup) report() error {
	findings := d.Findings()
	sick := slices.ContainsFunc(findings, func(f answer.Finding) bool { return f.State == answer.FindingFail })
	var end error
	if sick {
		end = shell.ErrUnhealthy
	}
	if d.shell.JSON {
		return errors.Join(end, d.shell.PrintJSON(map[string]any{"healthy": !sick, "findings": findings}))
	}
	colours := map[string]string{answer.FindingOK: shell.Green, answer.FindingWarn: shell.Yellow, answer.FindingFail: shell.Red}
	d.shell.Printer().Findings(findings, func(state, label string) string { return d.shell.Paint(d.shell.Stdout, colours[state], label) })
	return end
}
