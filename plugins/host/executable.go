package host

import (
	"bufio"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

// Reasons why a third party's executable is not started.
var (
	// ErrNoExecutable means that the file does not exist.
	ErrNoExecutable = errors.New("there is no such executable")
	// ErrInsecure means that users other than root and the server's own could change the file.
	ErrInsecure = errors.New("others could change it")
	// ErrChecksum means that the file's hash differs from the configured ones.
	ErrChecksum = errors.New("its sha256 is not the one it is pinned to")
	// ErrNoChecksum means that no hash is configured for the file.
	ErrNoChecksum = errors.New("no sha256 is configured for it")
)

// ExecutablePrefix begins the file names of plugins of third parties: trunkline-plugin-<kind>-<name>.
const ExecutablePrefix = "trunkline-plugin-"

// ExecutableName returns the file name of a plugin of a third party.
func ExecutableName(kind, name string) string { return ExecutablePrefix + kind + "-" + name }

// ExecutableError explains why an executable is not started.
type ExecutableError struct {
	Path string
	Err  error  // one of the errors above, or a system error
	What string // details and advice
}

func (e *ExecutableError) Error() string {
	s := fmt.Sprintf("plugin executable %s: %v", e.Path, e.Err)
	if e.What != "" {
		s += ": " + e.What
	}
	return s
}

// Unwrap returns the cause.
func (e *ExecutableError) Unwrap() error { return e.Err }

// Executable is an open file that was checked. On Linux, the child executes the open file through /proc/self/fd. So
// exactly the hashed content runs, even if the file is replaced after the check.
//
// For a script, the interpreter reads the script the same way. The interpreter itself is not checked, and PLUGIN INFO
// shows that. go-plugin's SecureConfig was rejected, because it hashes a path and then executes the path.
type Executable struct {
	Path   string
	SHA256 string // of the content, in hexadecimal
	// Interpreter is the program that runs the file, if it is a script. It is not verified.
	Interpreter string
	// Config replaces Spec.Config if it is set.
	Config []byte

	file *os.File
}

// Close closes the file.
func (e *Executable) Close() error { return e.file.Close() }

// OpenExecutable opens a plugin's file and hashes it. The file and its directory must belong to root or to this
// process's user, must not be writable by others, and must not be symbolic links.
func OpenExecutable(path string) (*Executable, error) {
	if !filepath.IsAbs(path) {
		return nil, &ExecutableError{path, ErrSpec, "name it by its absolute path"}
	}
	dir, err := unix.Open(filepath.Dir(path), sys.OpenToInspect|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, unopened(path, filepath.Dir(path), err)
	}
	defer func() { _ = unix.Close(dir) }() // the directory was only inspected
	if err := guarded(dir, path, "the directory"); err != nil {
		return nil, err
	}
	fd, err := unix.Openat(dir, filepath.Base(path), unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, unopened(path, path, err)
	}
	e := &Executable{Path: path, file: os.NewFile(uintptr(fd), path)}
	if err := e.inspect(); err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return e, nil
}

// unopened returns the error for a file or directory that could not be opened, with advice for the operator.
func unopened(path, at string, err error) error {
	switch {
	case errors.Is(err, unix.ENOENT):
		return &ExecutableError{path, ErrNoExecutable, fmt.Sprintf("put it there, or fix the name (%s does not exist)", at)}
	case errors.Is(err, unix.ELOOP), errors.Is(err, unix.ENOTDIR):
		return &ExecutableError{path, ErrInsecure, fmt.Sprintf("%s is a symbolic link, or no directory; put the file itself there", at)}
	}
	return &ExecutableError{path, err, ""}
}

// inspect checks the file's permissions and hashes it.
func (e *Executable) inspect() error {
	var st unix.Stat_t
	if err := unix.Fstat(int(e.file.Fd()), &st); err != nil {
		return &ExecutableError{e.Path, err, ""}
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG || st.Mode&0o111 == 0 {
		return &ExecutableError{e.Path, ErrNoExecutable, "it is not a regular file with execute permission (chmod 0755)"}
	}
	if err := guarded(int(e.file.Fd()), e.Path, "it"); err != nil {
		return err
	}
	var volume unix.Statfs_t
	if err := unix.Fstatfs(int(e.file.Fd()), &volume); err == nil && sys.IsNoExec(&volume) {
		return &ExecutableError{e.Path, ErrNoExecutable, "its file system is mounted noexec; mount it otherwise, or put the file elsewhere"}
	}
	hash := sha256.New()
	if _, err := io.Copy(hash, e.file); err != nil {
		return &ExecutableError{e.Path, err, ""}
	}
	e.SHA256 = hex.EncodeToString(hash.Sum(nil))
	return e.findInterpreter()
}

// guarded returns an error if users other than root and the user of this process can write to fd.
func guarded(fd int, path, what string) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return &ExecutableError{path, err, ""}
	}
	if uid := os.Geteuid(); st.Uid != 0 && int(st.Uid) != uid {
		return &ExecutableError{path, ErrInsecure, fmt.Sprintf("%s belongs to user %d; give it to root or to user %d", what, st.Uid, uid)}
	}
	if st.Mode&0o022 != 0 {
		return &ExecutableError{
			path, ErrInsecure,
			fmt.Sprintf("%s has mode %04o; remove write permission from group and others (chmod go-w)", what, st.Mode&0o7777),
		}
	}
	return nil
}

// interpreterBytesMax is the part of a script's first line that the kernel reads.
const interpreterBytesMax = 256

func (e *Executable) findInterpreter() error {
	head := bufio.NewReader(io.NewSectionReader(e.file, 0, interpreterBytesMax))
	line, err := head.ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return &ExecutableError{e.Path, err, ""}
	}
	rest, ok := strings.CutPrefix(line, "#!")
	if !ok {
		return nil
	}
	e.Interpreter = clean(strings.TrimSpace(rest), interpreterBytesMax)
	if strings.HasSuffix(line, "\r\n") {
		return &ExecutableError{
			e.Path, ErrNoExecutable,
			"its lines end in CR LF, so that the system looks for an interpreter with a CR in its name; save it with LF",
		}
	}
	program := strings.TrimSpace(rest)
	if i := strings.IndexAny(program, " \t"); i > 0 {
		program = program[:i]
	}
	if _, err := os.Stat(program); errors.Is(err, fs.ErrNotExist) {
		return &ExecutableError{
			e.Path, ErrNoExecutable,
			fmt.Sprintf("its interpreter %s does not exist; install it, or fix the first line", clean(program, interpreterBytesMax)),
		}
	}
	return nil
}

// Matches returns an error unless the file has one of the given hashes (hexadecimal).
func (e *Executable) Matches(pins []string) error {
	if len(pins) == 0 {
		return &ExecutableError{e.Path, ErrNoChecksum, "if this is the file you mean, configure sha256: " + e.SHA256}
	}
	for _, pin := range pins {
		if strings.EqualFold(pin, e.SHA256) {
			return nil
		}
	}
	return &ExecutableError{
		e.Path, ErrChecksum,
		fmt.Sprintf("it is %s, but the configured hash is %s; put the right file there, or configure the other hash", e.SHA256, strings.Join(pins, ", ")),
	}
}
