package plugincmd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/skeleton"
	"github.com/trunkline-mq/trunkline/internal/buildinfo"
)

// newCommand writes files by itself and needs no server.
func (s *Shell) newCommand() *cobra.Command {
	var dir, checkout string
	cmd := &cobra.Command{
		Use: "new KIND NAME [--dir DIR] [--checkout DIR]", Short: "Create the source of a new plugin",
		Long: "Create a Go module for a plugin of KIND (partitioner, storage or metadata). It compiles and passes trunkline\n" +
			"plugin test. Its README.md explains how to build, test and install it.",
		Args: s.Args(2, 2), ValidArgs: skeleton.Kinds(), DisableFlagsInUseLine: true,
	}
	cmd.Flags().StringVar(&dir, "dir", "", "write into `DIR`, which is empty or not there; default is trunkline-plugin-KIND-NAME")
	cmd.Flags().StringVar(&checkout, "checkout", "", "a `DIR` with Trunkline's source, which the module is built against")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		p := skeleton.Plugin{Kind: args[0], Name: args[1], Version: buildinfo.Module()}
		if err := p.Check(); err != nil {
			return s.Usage("%w", err)
		}
		s.Begin()
		if checkout != "" {
			whole, err := filepath.Abs(checkout)
			if err != nil {
				return err
			}
			if _, err := os.Stat(filepath.Join(whole, "plugins", "sdk")); err != nil {
				return fmt.Errorf("--checkout %s is no source of Trunkline: %w", checkout, err)
			}
			p.Checkout = whole
		}
		if dir == "" {
			dir = "trunkline-plugin-" + p.Kind + "-" + p.Name
		}
		files, err := p.Write(dir)
		if err != nil {
			return err
		}
		if *s.JSON {
			return s.PrintJSON(map[string]any{"kind": p.Kind, "name": p.Name, "dir": dir, "files": files})
		}
		_, err = fmt.Fprintf(s.Out, "%s: %s\n", dir, strings.Join(files, ", "))
		return err
	}
	return cmd
}
