package shell

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Parent returns a command that only has subcommands. Without a valid subcommand it lists them.
func Parent(name, short string) *cobra.Command {
	return &cobra.Command{
		Use: name, Short: short, SuggestionsMinimumDistance: 2,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			near := ""
			if s := cmd.SuggestionsFor(args[0]); len(s) > 0 {
				near = fmt.Sprintf("; did you mean %s?", s[0])
			}
			return Usage("unknown command %q%s; %s --help lists the commands", args[0], near, cmd.CommandPath())
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			var names []string
			for _, c := range cmd.Commands() {
				if c.IsAvailableCommand() && c.Name() != "help" {
					names = append(names, c.Name())
				}
			}
			slices.Sort(names)
			return Usage("name a command: %s; %s --help explains them", strings.Join(names, ", "), cmd.CommandPath())
		},
	}
}

// UnquoteAll lets the arguments of a command be names as errcode.Quote writes them.
func UnquoteAll(_ *cobra.Command, args []string) {
	for i, arg := range args {
		args[i] = errcode.Unquote(arg)
	}
}

// UnquoteFirst is UnquoteAll for a command whose other argument is the body of a message.
func UnquoteFirst(cmd *cobra.Command, args []string) { UnquoteAll(cmd, args[:1]) }

// CheckAddress refuses invalid addresses before anything is connected or read.
func CheckAddress(text string, forUse func(*address.Address) error) (address.Address, error) {
	addr, err := address.Parse([]byte(text))
	if err == nil {
		err = forUse(&addr)
	}
	if err == nil && strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r == 0x7f }) {
		err = fmt.Errorf("address %q has a space or control byte in it", text)
	}
	if err != nil {
		return addr, AsUsage(err)
	}
	return addr, nil
}

// LiveHelp describes the flag --live.
const LiveHelp = "allow names of live subjects, whose messages are not stored"

// IsLive reports whether a name is that of a live subject by convention.
func IsLive(name string) bool {
	return strings.HasPrefix(name, "$") || strings.HasPrefix(name, "_INBOX.")
}

// CheckName refuses a name that no topic can have, because the server would treat it as a live subject and store
// nothing. Names that are always live, $… and _INBOX.…, need no --live.
func (sh *Shell) CheckName(addr *address.Address, live bool) error {
	name := string(addr.Topic)
	if live || IsLive(name) {
		return nil
	}
	fault, ok := errors.AsType[*errcode.Error](address.ValidPlainTopic(name))
	if !ok {
		return nil
	}
	err := AsUsage(errcode.New(fault.Code, fault.What, fault.Hint+"; --live allows a live subject, whose messages are not stored"))
	if address.ValidTopic(name) != nil {
		return err
	}
	if sh.ifMissing == nil {
		sh.ifMissing = make(map[string]error)
	}
	sh.ifMissing[name] = err
	return nil
}

// CheckPattern is CheckName for a subscription, whose name may have wildcards.
func (sh *Shell) CheckPattern(addr *address.Address, live bool) error {
	tokens := strings.Split(string(addr.Topic), ".")
	for i, token := range tokens {
		switch {
		case token == "*" || token == ">" && i == len(tokens)-1:
			tokens[i] = "x"
		case !live && strings.ContainsAny(token, "*>"):
			return AsUsage(errcode.New(errcode.BadName, fmt.Sprintf("%q matches nothing: a wildcard stands for whole tokens between dots", addr.Topic),
				"write orders.* for one token, orders.> for all that follow, or > for every topic"))
		}
	}
	plain := address.Address{Topic: []byte(strings.Join(tokens, "."))}
	if address.HasWildcard(addr.Topic) && address.ValidSubject(addr.Topic) && address.ValidTopic(string(plain.Topic)) == nil {
		return nil
	}
	return sh.CheckName(&plain, live)
}

// ArgCount is cobra.RangeArgs with the command's own line in the message.
func ArgCount(low, high int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < low:
			return fmt.Errorf("an argument is missing; use %s", cmd.UseLine())
		case len(args) > high:
			return fmt.Errorf("%d arguments are too many; use %s", len(args), cmd.UseLine())
		}
		return nil
	}
}

// AddressesMax is how many addresses are read at a time: a connection each where they are followed, and all the
// partitions that a topic can have.
const AddressesMax = partition.CountMax

// CheckStored returns an error for live subjects, which get cannot read.
func CheckStored(addr *address.Address) error {
	name := string(addr.Topic)
	err := address.ValidTopic(name)
	if err == nil || IsLive(name) || strings.ContainsAny(name, "*>") { // the server refuses the latter two, with advice
		return nil
	}
	return AsUsage(err)
}

// DestroyFlags are the flags of destructive commands.
type DestroyFlags struct{ DryRun, Yes bool }

// Declare adds the flags to a command.
func (f *DestroyFlags) Declare(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.DryRun, "dry-run", false, "show the effect without changing anything")
	cmd.Flags().BoolVar(&f.Yes, "yes", false, "do not ask for confirmation")
	cmd.DisableFlagsInUseLine = true
}

// AsksHelp describes DestroyFlags.
const AsksHelp = "It asks for confirmation on\n" +
	"a terminal, but not in a script or pipe. --dry-run shows the effect."

// OnlyName accepts exactly one argument, the name of a topic or group. Any further argument is probably a setting
// without its flag.
func OnlyName(cmd *cobra.Command, args []string) error {
	var meant []string
	for _, arg := range args {
		if strings.Contains(arg, "=") { // no name has one
			meant = append(meant, "--set "+errcode.Quote(arg))
		}
	}
	if len(meant) > 0 {
		return Usage("a setting needs --set; write %s", strings.Join(meant, " "))
	}
	return ArgCount(1, 1)(cmd, args)
}

// ReadSettings parses the values of --set.
func ReadSettings(list []string) (map[string]string, error) {
	settings := make(map[string]string)
	for _, s := range list {
		key, value, ok := strings.Cut(s, "=")
		if !ok || key == "" || value == "" && !strings.HasPrefix(key, partitioning.Prefix) {
			return nil, fmt.Errorf("--set %q is not key=value", s)
		}
		if _, twice := settings[key]; twice {
			return nil, fmt.Errorf("--set names %s twice", key)
		}
		settings[key] = value
	}
	return settings, nil
}

// CheckAcks returns an error for an unknown value.
func CheckAcks(acks string) error {
	switch trunkline.Acks(acks) {
	case trunkline.AcksNone, trunkline.AcksLeader, trunkline.AcksAll:
		return nil
	}
	return fmt.Errorf("--acks %q is not 0, 1 or all", acks)
}
