package topiccmd

import (
	"fmt"
	"slices"
	"text/tabwriter"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// describeTiers prints a second table for a tiered topic.
func (cs *commands) describeTiers(t *trunkline.Topic) error {
	tiered := slices.DeleteFunc(slices.Clone(t.Partitions), func(p trunkline.Partition) bool { return p.Tier == nil })
	if len(tiered) == 0 {
		return nil
	}
	w := tabwriter.NewWriter(cs.shell.Out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "PARTITION\tLOCAL START\tLOCAL BYTES\tUPLOADED END\tREMOTE BYTES\tOBJECTS\tBACKLOG BYTES\tBACKLOG AGE\t")
	var failures []string
	for _, p := range tiered {
		s := p.Tier
		remote := "?\t?\t?"
		if s.UploadedEnd >= 0 {
			remote = fmt.Sprintf("%d\t%d\t%d", s.UploadedEnd, s.RemoteBytes, s.Objects)
		}
		fmt.Fprintf(w, "%d\t%d\t%d\t%s\t%d\t%v\t\n", p.Partition, s.LocalStart, s.LocalBytes,
			remote, s.BacklogBytes, time.Duration(s.BacklogSeconds)*time.Second)
		if s.Error != "" {
			failures = append(failures, fmt.Sprintf("%s/%d: %s", t.Name, p.Partition, s.Error))
		}
	}
	err := w.Flush()
	if tiered[0].Tier.Attached {
		cs.shell.Note("%s is attached from object storage, and is read-only; trunkline tier takeover permits writes", t.Name)
	}
	if len(failures) > 1 {
		failures[0] += fmt.Sprintf(" (and %d more)", len(failures)-1)
	}
	if len(failures) > 0 {
		cs.shell.Note("%s; trunkline doctor says what to do", failures[0])
	}
	return err
}
