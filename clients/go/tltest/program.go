package tltest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"
)

const (
	modulePath      = "github.com/trunkline-mq/trunkline"
	programName     = "trunkline-server"
	programVariable = "TRUNKLINE_TEST_SERVER"

	// goTimeout bounds a go command, which may have to download and compile all dependencies of the server.
	goTimeout = 20 * time.Minute
	// cacheRetention is the time after which a built server that no test has used is deleted.
	cacheRetention = 30 * 24 * time.Hour
)

// program is a trunkline-server.
type program struct {
	path   string
	origin string // why this program was chosen
}

func (p program) String() string { return fmt.Sprintf("%s (%s)", p.path, p.origin) }

// packageDir is the directory of the tested package. It is read early, because a test may change the working directory.
var packageDir, _ = os.Getwd()

var defaultProgram = sync.OnceValues(func() (program, error) { return programOfModule(packageDir) })

// findProgram returns the program to run, in the order of the package comment.
func findProgram(option string) (program, error) {
	if option != "" {
		return lookUp(option, "named by WithProgram")
	}
	if name := os.Getenv(programVariable); name != "" {
		return lookUp(name, "named by "+programVariable)
	}
	return defaultProgram()
}

func lookUp(name, origin string) (program, error) {
	path, err := exec.LookPath(name)
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err != nil {
		return program{}, fmt.Errorf("find the server (%s): %w", origin, err)
	}
	return program{path, origin}, nil
}

// module is the output of go list -m and go mod download.
type module struct {
	Version string
	Dir     string // empty if the module is not downloaded
	Replace *struct{ Path, Version string }
}

func (m module) String() string {
	if m.Replace != nil {
		return strings.TrimSpace(m.Replace.Path + " " + m.Replace.Version)
	}
	return cmp.Or(m.Version, m.Dir)
}

// programOfModule builds the server of the version that the module in dir requires. It uses the PATH only if that
// version is unknown, so that an installed server cannot replace it unnoticed.
func programOfModule(dir string) (_ program, err error) {
	box, err := newSandbox()
	if err != nil {
		return program{}, err
	}
	defer func() { err = errors.Join(err, box.close()) }()
	// A vendor directory lacks the server, so -mod=readonly makes Go ignore it.
	m, err := queryModule(box, dir, "list", "-mod=readonly", "-m", "-json", modulePath)
	if err != nil {
		return lookUp(programName, fmt.Sprintf("on the PATH, because %s is not set and the version in go.mod is unknown: %v", programVariable, err))
	}
	source := m
	if m.Dir == "" {
		source, err = queryModule(box, dir, "mod", "download", "-json", modulePath)
	}
	var path string
	if err == nil {
		path, err = buildInCache(box, source.Dir)
	}
	if err != nil {
		return program{}, fmt.Errorf("build the server from %s: %w\nTo use an installed server instead, set %s", m, err, programVariable)
	}
	return program{path, fmt.Sprintf("built from %s", m)}, nil
}

func queryModule(box *sandbox, dir string, args ...string) (m module, _ error) {
	out, err := runGo(box, dir, nil, args...)
	if err != nil {
		return m, err
	}
	err = json.Unmarshal(out, &m)
	return m, err
}

// runGo runs the go command in dir with additional environment variables, and returns its standard output.
func runGo(box *sandbox, dir string, env []string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), goTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = dir
	cmd.Env = append(append(cmd.Environ(), "GOTMPDIR="+box.dir), env...)
	cmd.Stderr = &stderr
	cmd.WaitDelay = time.Minute
	box.adopt(cmd)
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go %s: %w\n%s", args[0], err, bytes.TrimSpace(append(stderr.Bytes(), out...)))
	}
	return out, nil
}

// buildInCache returns the path of the server that is built from the module in source. Each call runs go build, which
// does nothing if its previous output is up to date.
func buildInCache(box *sandbox, source string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	cache = filepath.Join(cache, "trunkline", "tltest")
	key := sha256.Sum256([]byte(source))
	dir := filepath.Join(cache, fmt.Sprintf("%s-%s-%x", runtime.GOOS, runtime.GOARCH, key[:8]))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	// With one lock for all versions, no process prunes a version that another process is building.
	lock, err := os.OpenFile(filepath.Join(cache, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := lockFile(lock); err != nil {
		return "", fmt.Errorf("lock %s: %w", lock.Name(), err)
	}
	output := filepath.Join(dir, "output")
	if err := build(box, source, output); err != nil {
		return "", err
	}
	if err := os.Chtimes(dir, time.Time{}, time.Now()); err != nil {
		return "", err
	}
	prune(cache)
	path := filepath.Join(dir, programName)
	return path, publish(output, path)
}

// build compiles the server inside its own module, because the user's go.sum lacks the server's dependencies. It drops
// the user's GOFLAGS and workspace, which apply to another module. The flags are those of the Makefile, so that both
// share Go's build cache.
func build(box *sandbox, source, output string) error {
	flags := "-mod=readonly"
	if strings.Contains(os.Getenv("GOFLAGS"), "-modcacherw") {
		flags += " -modcacherw" // otherwise the user could no longer delete the module cache with rm
	}
	env := []string{"GOFLAGS=" + flags, "GOWORK=off", "CGO_ENABLED=0", "GOOS=" + runtime.GOOS, "GOARCH=" + runtime.GOARCH}
	_, err := runGo(box, source, env,
		"build", "-trimpath", "-gcflags=all=-dwarf=false", "-ldflags=-s", "-buildvcs=false", "-o", output, "./server/"+programName)
	return err
}

// publish atomically makes path a hard link to output. Other test processes may be starting path, and go build does not
// replace its output atomically.
func publish(output, path string) error {
	built, err := os.Stat(output)
	if err != nil {
		return err
	}
	if published, err := os.Stat(path); err == nil && os.SameFile(built, published) {
		return nil
	}
	link := path + ".new"
	_ = os.Remove(link) // left by a killed process, if it exists
	if err := os.Link(output, link); err != nil {
		return err
	}
	return os.Rename(link, path)
}

// prune deletes the servers that were not used for cacheRetention. It ignores errors, because they only cost disk space.
func prune(cache string) {
	entries, _ := os.ReadDir(cache)
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && info.IsDir() && time.Since(info.ModTime()) > cacheRetention {
			_ = os.RemoveAll(filepath.Join(cache, entry.Name()))
		}
	}
}
