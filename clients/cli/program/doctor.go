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
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/bridgecmd"
	"github.com/trunkline-mq/trunkline/clients/cli/clustercmd"
	"github.com/trunkline-mq/trunkline/clients/cli/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/plugincmd"
	"github.com/trunkline-mq/trunkline/clients/cli/target"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/journal"
)

// Results of a check.
const (
	fine    = "ok"
	notable = "note" // nothing is wrong, as far as can be seen from here
	warning = "warn"
	failing = "fail"
)

// finding is one thing that was looked at.
type finding struct {
	Check string `json:"check"`
	State string `json:"state"`
	What  string `json:"what"`
	Fix   string `json:"fix,omitempty"`
}

// doctor looks at a server from outside, and at its data directory where it is on this machine.
type doctor struct {
	*app
	http, data string
	findings   []finding
	brokers    int                       // in the cluster; 0: the server is alone
	members    []trunkline.ClusterBroker // nil without a cluster
	offline    map[string]bool           // partitions that the check of the cluster has reported, by address
	largest    struct {                  // the partition on disk that has the most bytes
		address string
		bytes   int64
	}
}

func (d *doctor) ok(check, what string, args ...any) {
	d.findings = append(d.findings, finding{check, fine, fmt.Sprintf(what, args...), ""})
}

func (d *doctor) remark(check, fix, what string, args ...any) {
	d.findings = append(d.findings, finding{check, notable, fmt.Sprintf(what, args...), fix})
}

func (d *doctor) warn(check, fix, what string, args ...any) {
	d.findings = append(d.findings, finding{check, warning, fmt.Sprintf(what, args...), fix})
}

func (d *doctor) fail(check, fix, what string, args ...any) {
	d.findings = append(d.findings, finding{check, failing, fmt.Sprintf(what, args...), fix})
}

// doctorPatience bounds each question.
const doctorPatience = 3 * time.Second

// dataDefault is the server's default data directory.
const dataDefault = "trunkline-data"

func (a *app) doctorCommand() *cobra.Command {
	d := &doctor{app: a}
	cmd := &cobra.Command{
		Use:   "doctor [--http HOST:PORT] [--data DIR]",
		Short: "Check a server and suggest fixes",
		Long: "Check the connection, login, version, health, plugins, cluster, topics, groups and bridges of a server. On the\n" +
			"server's own machine, also check its data directory: free space, permissions, and the limit on open files. Exit\n" +
			"code 0: no errors, perhaps warnings. Exit code 10: errors.\n" +
			"\n" +
			"Groups whose oldest record has waited for more than 10 s are looked at twice within 3 s. It warns of members that\n" +
			"have committed nothing in between, and of a lag that grows. A group with lag and without members is only a note.\n" +
			"It also warns of records that a group has given up, or that were deleted before it read them.\n" +
			"\n" +
			"A check for which the user lacks the permission is a note.",
		Args: argCount(0, 0), DisableFlagsInUseLine: true,
	}
	cmd.Flags().StringVar(&d.http, "http", "", "the `HOST:PORT` where the server answers HTTP; default is what the server says; - does not ask")
	cmd.Flags().StringVar(&d.data, "data", "", "the server's data `DIR`, on this machine; default is ./trunkline-data where it exists")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if err = a.resolve(cmd.Context()); err != nil {
			return err
		}
		if _, err = a.target.Addresses(); err != nil {
			return &usageError{err}
		}
		d.examine(cmd.Context())
		if err := cmd.Context().Err(); err != nil {
			return err
		}
		return d.report()
	}
	return cmd
}

func (d *doctor) examine(ctx context.Context) {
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
	d.plugins(ctx, c)
	d.cluster(ctx, c)
	d.topics(ctx, c)
	d.groups(ctx, c)
	d.bridges(ctx, c)
	info := c.Info()
	d.directory(&info)
}

func (d *doctor) connect(ctx context.Context) *trunkline.Client {
	limit, cancel := context.WithTimeout(ctx, doctorPatience)
	defer cancel()
	c, err := d.target.Dial(limit, trunkline.WithoutRetry()) // to report each failure
	if limit.Err() != nil {
		if at := httpPort(ctx, d.target); at != "" {
			d.fail("connection", clientPort(at), "%s is a server's HTTP port", at)
			return nil
		}
	}
	untrusted, _ := errors.AsType[*trunkline.TLSError](err)
	refusal, _ := errors.AsType[*trunkline.ServerError](err)
	switch {
	case untrusted != nil:
		d.fail("tls", untrusted.Fix, "%s: %s", untrusted.Address, untrusted.What)
	case errors.Is(err, trunkline.ErrNotAuthenticated):
		d.fail("login", refusal.Hint(), "%s", refusal.What())
	case err == nil:
		d.ok("connection", "%s answers as a Trunkline server", c.Address())
		return c
	case errors.Is(err, trunkline.ErrProtocol):
		d.fail("connection", "name the port of a Trunkline server with -s; its ready line says which it is", "%v", err)
	case errors.Is(err, trunkline.ErrConnect):
		d.fail("connection", "start the server, look whether it listens there and no firewall is between, or name another with -s"+silentAdvice(err), "%v", err)
	default:
		d.fail("connection", "the server says why it refuses", "%v", err)
	}
	return nil
}

// httpPort returns the first address of a target that answers HTTP, or "". An HTTP server waits for a request and sends no
// greeting.
func httpPort(ctx context.Context, to *target.Target) string {
	ctx, cancel := context.WithTimeout(ctx, greetingPatience)
	defer cancel()
	all, _ := to.Addresses() // the client has accepted them
	for _, at := range all {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+at+"/livez", nil)
		if err != nil {
			continue
		}
		request.Close = true
		answer, err := http.DefaultClient.Do(request)
		if err != nil {
			continue
		}
		text, _ := io.ReadAll(io.LimitReader(answer.Body, 4)) // cut short, it is not ours
		answer.Body.Close()
		if string(text) == "ok\n" {
			return at
		}
	}
	return ""
}

// clientPort is the advice if the HTTP port was given instead of the client port.
func clientPort(at string) string {
	host, _, _ := net.SplitHostPort(at) // it was connected to
	return "name the one for clients with -s, " + net.JoinHostPort(host, strconv.Itoa(trunkline.DefaultPort)) + " unless its ready line says otherwise"
}

// login reports the user, if the server has users or a login was given.
func (d *doctor) login(ctx context.Context, c *trunkline.Client) {
	if !c.Info().AuthRequired && !d.target.HasLogin() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, doctorPatience)
	defer cancel()
	switch u, err := c.UserInfo(ctx, ""); {
	case !c.Info().AuthRequired && (err != nil || u.Name == ""): // earlier versions do not know the request
		d.warn("login", "if it should have users, as after the restore of an old backup, add them; see docs/security.md", "the server has no users, so it ignores the login and admits everybody")
	case err != nil:
		d.fail("login", "try again; if it stays, the server's log says more", "%v", err)
	case u.Admin:
		d.ok("login", "%s, an administrator", u.Name)
	default:
		d.remark("login", "log in as an administrator to check everything", "%s is no administrator, so only the topics and groups that it may see are checked", u.Name)
	}
}

// isForbidden reports whether err is a missing permission, and then notes that the check was left out.
func (d *doctor) isForbidden(check string, err error) bool {
	refusal, ok := errors.AsType[*trunkline.ServerError](err)
	if ok = ok && refusal.Code == errcode.NotAllowed; ok {
		d.remark(check, refusal.Hint(), "not checked: %s", refusal.What())
	}
	return ok
}

func (d *doctor) versions(c *trunkline.Client) {
	info := c.Info().Trunkline
	switch {
	case info.Protocol != trunkline.ProtocolVersion:
		d.warn("version", "use the client that came with the server: what is new in it this one does not know",
			"the server speaks protocol %d, this client %d", info.Protocol, trunkline.ProtocolVersion)
	default:
		d.ok("version", "server %s, client %s, protocol %d", info.Version, version, info.Protocol)
	}
}

// sayHTTP is the advice if the server's HTTP address is unknown.
const sayHTTP = "say with --http where the server answers HTTP, as its ready line does, or --http - where it does not"

// httpOf returns the server's HTTP address as reachable from here, or "". It reports if HTTP cannot be checked, unless
// the user asked for that.
func (d *doctor) httpOf(c *trunkline.Client) string {
	if d.http == "-" {
		return ""
	}
	if d.http != "" {
		return d.http
	}
	info := c.Info()
	host, port, err := net.SplitHostPort(info.Trunkline.HTTP)
	if err != nil {
		d.warn("health", sayHTTP, "not checked: the server names no address for HTTP")
		return ""
	}
	ip, here := net.ParseIP(host), net.ParseIP(info.ClientIP)
	switch {
	case ip.IsUnspecified():
		host, _, _ = net.SplitHostPort(c.Address()) // the client has connected to it
	case ip.IsLoopback() && !here.IsLoopback() && info.ClientIP != info.Host:
		d.warn("health", "run doctor on the server's machine, or "+sayHTTP, "not checked: the server answers HTTP to its own machine only, at %s", info.Trunkline.HTTP)
		return ""
	}
	return net.JoinHostPort(host, port)
}

func (d *doctor) health(ctx context.Context, at string) {
	ctx, cancel := context.WithTimeout(ctx, doctorPatience)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+at+"/readyz", nil)
	if err != nil {
		d.fail("health", "write --http HOST:PORT", "%v", err)
		return
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		d.warn("health", sayHTTP, "no answer over HTTP: %v", err)
		return
	}
	defer answer.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(answer.Body, 4<<10)) // the received part is shown
	if answer.StatusCode != http.StatusOK {
		fix := "the server's log says more; plugins are restarted by themselves"
		if strings.HasPrefix(string(text), string(errcode.StorageFull)+":") {
			fix = fixFull
		}
		d.fail("health", fix, "/readyz says %d: %s", answer.StatusCode, strings.TrimSpace(string(text)))
		return
	}
	d.ok("health", "http://%s/readyz says it serves", at)
}

func (d *doctor) plugins(ctx context.Context, c *trunkline.Client) {
	ctx, cancel := context.WithTimeout(ctx, doctorPatience)
	defer cancel()
	plugins, err := c.Plugins(ctx)
	if d.isForbidden("plugins", err) {
		return
	}
	if err != nil {
		d.warn("plugins", "use a newer server", "the server does not tell of its plugins: %v", err)
		return
	}
	ready, idle := 0, 0
	for _, p := range plugins {
		name, why := p.Kind+"/"+p.Name, ""
		if p.LastError != "" {
			why = "; the last error: " + p.LastError
		}
		if p.LastErrorAt != "" {
			why += " (at " + p.LastErrorAt + ")"
		}
		switch {
		case p.State == "ready" && p.Restarts > p.Reloads:
			ready++
			d.warn("plugins", "the server's log says when and why; trunkline plugin info "+name, "%s is ready, restarts: %d%s", name, p.Restarts-p.Reloads, why)
		case p.State == "ready" && p.Reloads > 0:
			ready++
			d.findings = append(d.findings, finding{"plugins", fine, fmt.Sprintf("%s is ready, reloads: %d", name, p.Reloads), "nothing; they were requested"})
		case p.State == "ready":
			ready++
		case p.State == "stopped" && p.LastError == "": // not needed yet
			idle++
		default:
			d.fail("plugins", "the server's log says more; trunkline plugin reload "+name+" tries again", "%s is %s%s", name, p.State, why)
		}
	}
	d.ok("plugins", "%d running, %d not needed now", ready, idle)
}

// comparePlugins looks for plugins in use that differ between brokers. The brokers report missing ones themselves.
func (d *doctor) comparePlugins(ctx context.Context, c *trunkline.Client) {
	running := slices.DeleteFunc(slices.Clone(d.members), func(b trunkline.ClusterBroker) bool { return b.State != "running" })
	if len(running) < 2 {
		return
	}
	for _, diff := range plugincmd.Differences(plugincmd.Survey(ctx, c, running)) {
		if diff.Running && diff.In != "presence" {
			d.warn("plugins", "give all brokers the same, then run trunkline plugin reload "+diff.Plugin+" --all", "%s", diff)
		}
	}
}

// cluster looks for brokers that are missing, configured wrongly, or report problems.
func (d *doctor) cluster(ctx context.Context, c *trunkline.Client) {
	ctx, cancel := context.WithTimeout(ctx, doctorPatience)
	defer cancel()
	info, err := c.ClusterInfo(ctx)
	if d.isForbidden("cluster", err) || errors.Is(err, trunkline.ErrNotSupported) { // an older server
		return
	}
	if err != nil {
		d.fail("cluster", "try again; if it stays, the server's log says more", "%v", err)
		return
	}
	if info.Level > 0 {
		d.brokers, d.members = len(info.Brokers), info.Brokers
		d.offline = make(map[string]bool)
		for _, p := range info.Offline {
			d.offline[fmt.Sprintf("%s/%d", p.Topic, p.Partition)] = true
		}
	}
	saidFull := info.Level == 0 && slices.ContainsFunc(d.findings, func(f finding) bool { return f.Fix == fixFull })
	info.Problems = slices.DeleteFunc(info.Problems, func(p trunkline.Problem) bool { // other checks report these
		return p.Kind == "disk_full" && saidFull || p.Kind == "stalled_bridges" || p.Kind == "given_up_records"
	})
	found := append(clustercmd.Examine(info), clustercmd.ExamineDamage(ctx, c, info)...)
	for _, f := range found {
		if f.Failed {
			d.fail("cluster", f.Fix, "%s", f.What)
		} else {
			d.warn("cluster", f.Fix, "%s", f.What)
		}
	}
	for _, n := range info.Notes {
		d.remark("security", n.Fix, "%s", n.What)
	}
	d.comparePlugins(ctx, c)
	if info.Level > 0 && len(found) == 0 {
		if len(info.Brokers) == 1 {
			d.ok("cluster", "1 broker runs")
		} else {
			d.ok("cluster", "%d brokers run", len(info.Brokers))
		}
	}
}

// topicsExamined bounds how many topics are looked at one by one.
const topicsExamined = 1000

func (d *doctor) topics(ctx context.Context, c *trunkline.Client) {
	ctx, cancel := context.WithTimeout(ctx, 10*doctorPatience)
	defer cancel()
	topics, err := c.Topics(ctx)
	if err != nil {
		d.fail("topics", "try again; if it stays, the server's log says more", "%v", err)
		return
	}
	for _, f := range clustercmd.ExamineTopics(d.brokers, topics) {
		d.warn("topics", f.Fix, "%s", f.What)
	}
	partitions, offline := 0, 0
	for i, t := range topics {
		if i == topicsExamined {
			d.warn("topics", "trunkline topic info NAME looks at one", "only the first %d of %d topics were looked at", i, len(topics))
			break
		}
		whole, err := c.TopicInfo(ctx, t.Name)
		if errors.Is(err, trunkline.ErrNotFound) { // deleted meanwhile
			continue
		}
		if err != nil {
			d.fail("topics", "try again; if it stays, the server's log says more", "%v", err)
			return
		}
		for _, p := range whole.Partitions {
			if partitions++; p.Log == nil || p.Error != "" {
				offline++
				address := fmt.Sprintf("%s/%d", t.Name, p.Partition)
				if d.offline[address] {
					continue
				}
				d.fail("topics", "trunkline get "+address+" shows the reason and what to do", "%s is offline: %s", address, p.Error)
			} else if p.Log.Bytes > d.largest.bytes && whole.Settings["storage"] != "memory" {
				d.largest.address, d.largest.bytes = fmt.Sprintf("%s/%d", t.Name, p.Partition), p.Log.Bytes
			}
		}
	}
	if offline == 0 {
		d.ok("topics", "%d with %d partitions", len(topics), partitions)
	}
}

// bridges looks for bridges that wait or lose messages.
func (d *doctor) bridges(ctx context.Context, c *trunkline.Client) {
	ctx, cancel := context.WithTimeout(ctx, doctorPatience)
	defer cancel()
	bridges, err := c.Bridges(ctx)
	if d.isForbidden("bridges", err) || errors.Is(err, trunkline.ErrNotSupported) { // an older server
		return
	}
	if err != nil {
		d.fail("bridges", "try again; if it stays, the server's log says more", "%v", err)
		return
	}
	count, found := bridgecmd.Examine(ctx, c, bridges, d.members)
	for _, f := range found {
		d.warn("bridges", f.Fix, "%s", f.What)
	}
	if count > 0 && len(found) == 0 {
		d.ok("bridges", "%d", count)
	}
}

// directory looks at the data directory of a server on this machine: of the one that info is of, or, without it, of
// any.
func (d *doctor) directory(info *trunkline.ServerInfo) {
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
			what = path + " is no data directory: it has no meta.properties"
		}
		d.fail("data", "name the server's data directory with --data; its ready line says which it is", "%s", what)
		return
	}
	if info != nil && !belongs(string(properties), info) {
		const fix = "name this server's data directory with --data, on its machine"
		if d.data == "" {
			d.warn("data", fix, "not checked: ./%s is another server's", path)
		} else {
			d.fail("data", fix, "%s is another server's", path)
		}
		return
	}
	d.room(path)
	d.holder(path)
	kept := filepath.Join(path, "logs", journal.KeptName)
	if _, err := os.Stat(kept); err == nil {
		d.warn("data", "the server's log names the partitions; check their last records, then delete the file",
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

func (d *doctor) room(path string) {
	disk, err := platform.DiskOf(path)
	if err != nil {
		d.fail("disk", "look at the mount", "%s: %v", path, err)
		return
	}
	free, all := disk.Free, disk.Total
	what := fmt.Sprintf("%s of %s are free for %s", humanize.IBytes(free), humanize.IBytes(all), path)
	switch {
	case free < max(all/roomLowest, groupBytes) || disk.NoFiles:
		d.fail("disk", fixFull, "%s", what)
	case free < all/roomLow:
		d.warn("disk", fixFull, "%s", what)
	default:
		d.ok("disk", "%s", what)
	}
}

// filesLow is how many files a server should be able to open; a client and a segment cost one each.
const filesLow = 4096

// holder looks at the process that has the directory.
func (d *doctor) holder(path string) {
	text, err := os.ReadFile(filepath.Join(path, "LOCK"))
	pid, convErr := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || convErr != nil || !platform.IsRunning(pid) {
		d.warn("process", "start the server, or name the directory of the one that runs", "no server has %s now", path)
		return
	}
	limit, err := openFiles(pid)
	switch {
	case err != nil:
		d.warn("process", "run doctor as the server's user or as root", "pid %d has %s; its limits cannot be read: %v", pid, path, err)
	case limit < filesLow:
		d.warn("process", "raise it: ulimit -n, or LimitNOFILE= of its systemd unit", "pid %d may open only %d files", pid, limit)
	default:
		d.ok("process", "pid %d has %s and may open %d files", pid, path, limit)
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

// fixFull is replaced by the result of freeing after all topics were checked.
const fixFull = "full"

// freeing returns the advice for a full disk.
func (d *doctor) freeing() string {
	if d.brokers > 1 { // a trim would also empty the replicas that have room
		return "add space, or delete other files on that disk; the broker continues by itself within seconds"
	}
	if d.largest.address == "" {
		advice, _ := errcode.StorageFull.Advice()
		return advice.Fix
	}
	topic, _, _ := strings.Cut(d.largest.address, "/")
	return fmt.Sprintf("free or add space, or delete records: trunkline topic trim %s@latest deletes all of the largest partition, %s; "+
		"trunkline topic alter %s --set retention.bytes=SIZE its oldest ones, in whole segments; publishing goes on by itself within seconds",
		d.largest.address, humanize.IBytes(uint64(d.largest.bytes)), topic)
}

// report prints the results. It returns errUnhealthy if a check failed.
func (d *doctor) report() error {
	sick := false
	for i, f := range d.findings {
		sick = sick || f.State == failing
		if f.Fix == fixFull {
			d.findings[i].Fix = d.freeing()
		}
	}
	var end error
	if sick {
		end = errUnhealthy
	}
	if d.json {
		return errors.Join(end, d.printJSON(map[string]any{"healthy": !sick, "findings": d.findings}))
	}
	colours := map[string]string{fine: green, warning: yellow, failing: red}
	for _, f := range d.findings {
		fmt.Fprintf(d.out, "%s  %-10s  %s\n", d.paint(d.streams.out, colours[f.State], fmt.Sprintf("%-4s", f.State)), f.Check, f.What)
		if f.Fix != "" {
			fmt.Fprintf(d.out, "%18s%s\n", "", "→ "+f.Fix)
		}
	}
	return end
}
