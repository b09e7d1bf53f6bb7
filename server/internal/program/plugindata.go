//go:build linux || darwin

package program

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/program/installed"
)

// installation is a data directory whose plugins this process may change.
type installation struct {
	data string   // absolute
	lock *os.File // the folder of the plugins, locked against other commands
	list installed.List
}

// openInstallation opens a data directory, or the server's default one if data is empty. Root continues as the directory's
// owner, so that the server can use the files, and the plugin's trial has only the server's rights.
func openInstallation(data string) (in installation, err error) {
	if data == "" {
		data, err = config.DataDir(os.Environ())
		if err != nil {
			return in, fmt.Errorf("name the data directory with --data, because the server's configuration cannot be read: %w", err)
		}
	}
	in.data, err = filepath.Abs(data)
	if err != nil {
		return in, err
	}
	var identity unix.Stat_t
	err = unix.Lstat(filepath.Join(in.data, "meta.properties"), &identity)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ENOTDIR):
		return in, fmt.Errorf("%s is not a data directory, because it has no meta.properties; name a broker's directory with --data, after its first start",
			in.data)
	case err != nil:
		return in, fmt.Errorf("%s: %w; run this command as the server's user", in.data, err)
	case int(identity.Uid) != os.Geteuid():
		if err := become(int(identity.Uid), int(identity.Gid)); err != nil {
			return in, fmt.Errorf("%s belongs to user %d; run this command as that user or as root: %w", in.data, identity.Uid, err)
		}
	}
	if err := os.Mkdir(installed.Folder(in.data), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return in, err
	}
	in.lock, err = os.Open(installed.Folder(in.data))
	if err != nil {
		return in, err
	}
	if err := unix.Flock(int(in.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return in, errors.Join(fmt.Errorf("another command is changing the plugins of %s: %w", in.data, err), in.lock.Close())
	}
	in.list, err = installed.Read(in.data)
	if err != nil {
		return in, errors.Join(err, in.lock.Close())
	}
	return in, nil
}

// become permanently gives this process the rights of another user.
func become(uid, gid int) error {
	if err := syscall.Setgroups([]int{gid}); err != nil {
		return err
	}
	if err := syscall.Setgid(gid); err != nil {
		return err
	}
	return syscall.Setuid(uid)
}

// close deletes the programs that are no longer needed.
func (in *installation) close() {
	_ = in.list.Prune(in.data) // the next command deletes what remains
	_ = in.lock.Close()        // only read
}

// changed is the result of an installation or a rollback in a data directory.
type changed struct {
	looked
	Reloaded bool `json:"reloaded"` // false: no server runs there
}

// change replaces the list, and reloads one of its plugins. If the server refuses that, it restores both.
func (in *installation) change(ctx context.Context, next installed.List, kind, name string) (done changed, err error) {
	before, _ := in.list.Find(kind, name)
	p, _ := next.Find(kind, name)
	done.looked, err = lookAt(p.Path(in.data, p.Current))
	if err != nil {
		return done, err
	}
	if done.SHA256 != p.Current.SHA256 {
		return done, fmt.Errorf("%s has changed since its installation", done.Path)
	}
	done.Kind = kind
	done.Name = name
	done.Version = p.Current.Version
	if before.Current.SHA256 != done.SHA256 {
		done.Replaces = before.Current.SHA256
	}
	ctx, cancel := context.WithTimeout(ctx, reloadWait)
	defer cancel()
	if err := next.Write(in.data); err != nil { // first, so that a server which starts meanwhile reads it
		return done, err
	}
	server, err := in.connect(ctx)
	if server != nil {
		defer func() { _ = server.Close() }() // all answers have arrived
		done.Version, err = reload(ctx, server, done.looked)
	}
	hasOtherConfig := before.Current.SHA256 != "" && string(before.Config) != string(p.Config)
	if err != nil && hasOtherConfig && kind == sdk.KindPartitioner {
		err = fmt.Errorf("%w; --config was not saved, so to accept it, first put it into the brokers' files", err)
	}
	if err != nil {
		return done, errors.Join(err, in.undo(server, kind+"/"+name))
	}
	in.list = next
	done.Reloaded = server != nil
	return done, nil
}

// undo restores the list, and lets the server read it again. server may be nil.
func (in *installation) undo(server *trunkline.Client, plugin string) error {
	if err := in.list.Write(in.data); err != nil {
		in.list, _ = installed.Read(in.data) // so that close keeps the programs
		return fmt.Errorf("the earlier version was not restored: %w", err)
	}
	if server != nil {
		ctx, cancel := context.WithTimeout(context.Background(), reloadWait) // also after an interrupt
		defer cancel()
		_ = server.ReloadPlugin(ctx, plugin) // it fails if the plugin was new; the caller reports the first error
	}
	return nil
}

// reloadWait limits the wait for a server that is starting, together with the reload.
const reloadWait = 2 * time.Minute

// connect returns a client of the server that uses the data directory, or nil if there is none.
func (in *installation) connect(ctx context.Context) (*trunkline.Client, error) {
	for {
		holder := datadir.Holder(in.data)
		if holder == "" {
			return nil, nil
		}
		err := errors.New("it has not finished starting")
		if url := launch.LocalURL(in.data); url != "" {
			var client *trunkline.Client
			client, err = trunkline.Dial(ctx, url, trunkline.WithoutRetry())
			if err == nil {
				return client, nil
			}
		}
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return nil, fmt.Errorf("the server (%s) does not answer: %w; try again, or stop it first", holder, err)
		}
	}
}

// reload makes a server run the program of a plugin, and returns its version.
func reload(ctx context.Context, server *trunkline.Client, program looked) (version string, _ error) {
	plugin := program.Kind + "/" + program.Name
	if err := server.ReloadPlugin(ctx, plugin); err != nil {
		return "", err
	}
	running, err := server.PluginInfo(ctx, plugin)
	if err != nil {
		return "", err
	}
	if running.SHA256 != program.SHA256 {
		return "", fmt.Errorf("the server's configuration has a sha256 for %s, which takes precedence; remove it there, or install with --write-config", plugin)
	}
	return running.Version, nil
}

// report prints the result. action is a verb with its auxiliary.
func (c *changed) report(action string, stdout io.Writer, f *pluginFlags) int {
	c.warn(f.stderr)
	if f.json {
		line, _ := json.Marshal(c) // cannot fail: texts
		_, _ = fmt.Fprintf(stdout, "%s\n", line)
		return exitOK
	}
	state := "the server runs it"
	if !c.Reloaded {
		state = "no server runs there, so it applies at the next start"
	}
	_, _ = fmt.Fprintf(stdout, "%s/%s %s %s; %s\n", c.Kind, c.Name, action, c.Version, state)
	return exitOK
}

// installInData is trunkline-server plugin install without a plugin directory.
func (f *pluginFlags) installInData(ctx context.Context, stdout io.Writer) int {
	done, err := f.copyIntoData(ctx)
	if err != nil {
		return f.fail(exitFailed, "nothing was installed: %v", err)
	}
	return done.report("is installed in version", stdout, f)
}

func (f *pluginFlags) copyIntoData(ctx context.Context) (done changed, _ error) {
	if isShipped(f.kind, f.name) {
		return done, fmt.Errorf("the server includes %s/%s; choose another name", f.kind, f.name)
	}
	source, err := os.Open(f.file) // before this process gives up the rights of root
	if err != nil {
		return done, err
	}
	defer func() { _ = source.Close() }() // only read
	in, err := openInstallation(f.data)
	if err != nil {
		return done, err
	}
	defer in.close()
	p, _ := in.list.Find(f.kind, f.name)
	f.pinned.Config = p.Config
	if f.config != "" && !f.isTrialConfig() {
		p.Config, err = config.PluginConfig(f.config)
		if err != nil {
			return done, fmt.Errorf("--config: %w", err)
		}
	}
	copied, err := copyInto(installed.Folder(in.data), source)
	if err != nil {
		return done, err
	}
	defer func() { _ = os.Remove(copied) }() // it is gone if it got its name
	found, err := f.examine(ctx, copied)
	// A partitioner may need the configuration in the broker's file. A running broker can try it beside the old process.
	isBrokersTrial := errors.Is(err, errUnfit) && f.kind == sdk.KindPartitioner && f.config == "" && datadir.Holder(in.data) != ""
	if err != nil && !isBrokersTrial {
		return done, err
	}
	next := installed.Version{SHA256: found.SHA256, Version: found.Version}
	if err := errors.Join(os.Rename(copied, p.Path(in.data, next)), in.lock.Sync()); err != nil {
		return done, err
	}
	return in.change(ctx, in.list.Install(f.kind, f.name, next, p.Config), f.kind, f.name)
}

// rollBackPlugin is trunkline-server plugin rollback.
func rollBackPlugin(args []string, stdout, stderr io.Writer) int {
	f, ok := parsePlugin("rollback", args, stderr)
	if !ok {
		return exitUsage
	}
	kind, name, _ := strings.Cut(f.file, "/")
	if f.file != "" && (kind == "" || name == "") {
		return f.fail(exitUsage, "%q is not KIND/NAME, such as partitioner/prefix", f.file)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	done, err := rollBack(ctx, f.data, kind, name)
	if err != nil {
		return f.fail(exitFailed, "nothing was rolled back: %v", err)
	}
	return done.report("is back at version", stdout, &f)
}

// rollBack takes the plugin of the last installation if name is empty.
func rollBack(ctx context.Context, data, kind, name string) (done changed, _ error) {
	in, err := openInstallation(data)
	if err != nil {
		return done, err
	}
	defer in.close()
	if last := len(in.list) - 1; name == "" && last >= 0 {
		kind, name = in.list[last].Kind, in.list[last].Name
	}
	if _, isInstalled := in.list.Find(kind, name); !isInstalled {
		return done, fmt.Errorf("no such plugin is installed in %s; for a plugin in plugins.dir, install the earlier file again", in.data)
	}
	next, ok := in.list.RollBack(kind, name)
	if !ok {
		return done, fmt.Errorf("%s has no earlier version of %s/%s; install the version that you need", in.data, kind, name)
	}
	return in.change(ctx, next, kind, name)
}
