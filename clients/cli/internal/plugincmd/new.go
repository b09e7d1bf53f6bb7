package plugincmd

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/skeleton"
	"github.com/trunkline-mq/trunkline/internal/buildinfo"
)

const newHelp = `Create a plugin of KIND (partitioner, storage, metadata, objects or auth) that passes trunkline plugin test.

In Go, it is a module in a new directory. Its README.md explains how to build, test and install it.

With --lang python, it is a partitioner, an object store or an auth plugin in one executable file. It needs grpcio and
protobuf (Debian: python3-grpcio python3-protobuf). Its first line names python3 in PATH, or /usr/bin/python3 if only
that interpreter has these packages.`

// newCommand writes files by itself and needs no server.
func (s *commands) newCommand() *cobra.Command {
	var dir string
	p := skeleton.Plugin{Version: buildinfo.Module()}
	cmd := &cobra.Command{
		Use: "new KIND NAME [--lang LANG] [--dir DIR] [--checkout DIR]", Short: "Create the source of a new plugin", Long: newHelp,
		Example: "  trunkline plugin new partitioner tenant --lang python\n  trunkline plugin new storage mine --checkout ~/trunkline",
		Args:    shell.ArgCount(2, 2), ValidArgs: skeleton.Kinds(), DisableFlagsInUseLine: true,
	}
	f := cmd.Flags()
	f.StringVar(&p.Lang, "lang", skeleton.Go, "write it in `LANG`: go, or python for a partitioner, objects or auth")
	f.StringVar(&dir, "dir", "", "write into `DIR`; for Go it must be empty, and the default is trunkline-plugin-KIND-NAME")
	f.StringVar(&p.Checkout, "checkout", "", "a `DIR` with Trunkline's source, which the Go module is built against")
	_ = cmd.RegisterFlagCompletionFunc("lang", cobra.FixedCompletions(skeleton.Langs(), cobra.ShellCompDirectiveNoFileComp)) // the flag exists
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		p.Kind, p.Name = args[0], args[1]
		if err := p.Check(); err != nil {
			return shell.Usage("%w", err)
		}
		s.Begin()
		return s.create(cmd.Context(), &p, dir)
	}
	return cmd
}

func (s *commands) create(ctx context.Context, p *skeleton.Plugin, dir string) error {
	if p.Checkout != "" {
		whole, err := filepath.Abs(p.Checkout)
		if err != nil {
			return err
		}
		if _, err := os.Stat(filepath.Join(whole, "plugins", "sdk")); err != nil {
			return fmt.Errorf("--checkout %s is not a Trunkline source tree: %w", p.Checkout, err)
		}
		p.Checkout = whole
	}
	if p.Lang == skeleton.Python {
		dir, p.Interpreter = cmp.Or(dir, "."), findPython(ctx, skeleton.DefaultInterpreter, "/usr/bin/python3")
	}
	dir = cmp.Or(dir, p.Command())
	files, err := p.Write(dir)
	if err != nil {
		return err
	}
	if s.JSON {
		return s.PrintJSON(map[string]any{"kind": p.Kind, "name": p.Name, "lang": p.Lang, "dir": dir, "files": files})
	}
	if p.Lang != skeleton.Python {
		_, err = fmt.Fprintf(s.Out, "%s: %s\n", dir, strings.Join(files, ", "))
		return err
	}
	_, err = fmt.Fprintln(s.Out, filepath.Join(dir, files[0]))
	part := map[string]string{"auth": "function authenticate", "objects": "class Store", "partitioner": "function partition"}[p.Kind]
	s.Note("Change the %s in this file, and run trunkline plugin test on it.", part)
	if p.Interpreter == "" {
		s.Note("It needs python3 with grpcio and protobuf; install them with pip, or run apt install python3-grpcio python3-protobuf.")
	}
	return err
}

// probePatience limits the trial of one interpreter.
const probePatience = 20 * time.Second

// findPython returns the first interpreter that has the modules which the skeleton needs, or "". Debian's packages
// serve only /usr/bin/python3, and python3 in PATH is often another program.
func findPython(ctx context.Context, interpreters ...string) string {
	for _, interpreter := range interpreters {
		limit, cancel := context.WithTimeout(ctx, probePatience)
		argv := append(strings.Fields(interpreter), "-c", "import grpc, google.protobuf")
		cmd := exec.CommandContext(limit, argv[0], argv[1:]...)
		// As under a server, neither PYTHONPATH nor the modules in this directory count.
		cmd.Dir, cmd.Env = "/", []string{"PATH=" + os.Getenv("PATH")}
		err := cmd.Run()
		cancel()
		if err == nil {
			return interpreter
		}
	}
	return ""
}
