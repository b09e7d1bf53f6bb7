package program

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/internal/admin/typo"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// errorJSON is a row of the table of errors.
type errorJSON struct {
	Code      errcode.Code `json:"code"`
	Meaning   string       `json:"meaning"`
	Cause     string       `json:"cause"`
	Fix       string       `json:"fix"`
	Retriable bool         `json:"retriable"`
	Outcome   string       `json:"outcome"`
	Closes    bool         `json:"closes"`
}

func newErrorJSON(row errcode.Info) errorJSON {
	advice, _ := row.Code.Advice()
	e := errorJSON{Code: row.Code, Meaning: row.Text, Cause: advice.Cause, Fix: advice.Fix, Retriable: row.Retriable, Outcome: "definite", Closes: row.Closes}
	if row.Outcome == errcode.Unknown {
		e.Outcome = "unknown"
	}
	return e
}

func (a *app) errorsCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "errors [CODE]",
		Short: "Explain an error code of the server, or list them",
		Args:  shell.ArgCount(0, 1),
		ValidArgsFunction: func(_ *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
			var codes []string
			for _, row := range errcode.Table {
				if len(args) == 0 && strings.HasPrefix(string(row.Code), strings.ToUpper(begun)) {
					codes = append(codes, string(row.Code))
				}
			}
			return codes, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(_ *cobra.Command, args []string) error {
			a.shell.Begin()
			if len(args) == 0 {
				return a.listErrors()
			}
			code := errcode.Code(strings.ToUpper(args[0]))
			row, ok := errcode.Lookup(code)
			if !ok {
				return fmt.Errorf("%w%s; trunkline errors lists them", &shell.NoCodeError{Code: args[0]}, nearestCode(string(code)))
			}
			if a.shell.JSON {
				return a.shell.PrintJSON(newErrorJSON(row))
			}
			text, _ := errcode.Explain(code)
			_, err := a.shell.Out.WriteString(text)
			return err
		},
	}
}

func nearestCode(code string) string {
	var codes []string
	for _, row := range errcode.Table {
		codes = append(codes, string(row.Code))
	}
	if near := typo.Nearest(code, codes, len(code)/3); near != "" {
		return "; did you mean " + near + "?"
	}
	return ""
}

func (a *app) listErrors() error {
	if a.shell.JSON {
		all := make([]errorJSON, len(errcode.Table))
		for i, row := range errcode.Table {
			all[i] = newErrorJSON(row)
		}
		return a.shell.PrintJSON(map[string][]errorJSON{"errors": all})
	}
	w := a.shell.Table()
	w.Row("CODE", "RETRY", "MEANING")
	for _, row := range errcode.Table {
		retry := "no"
		if row.Retriable {
			retry = "yes"
		}
		w.Row(string(row.Code), retry, row.Text)
	}
	return w.Flush()
}
