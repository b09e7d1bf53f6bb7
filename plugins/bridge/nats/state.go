package nats

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
)

// errChanged ends a session because the next one will work in another way. It is no failure.
var errChanged = errors.New("the state of the import or export has changed")

// states reads and stores what topics keep for one flow. It is immutable.
type states struct {
	client *trunkline.Client
	name   string   // of the flow
	kept   []string // see bridging.Restored
}

// openStates also returns the topics that the flow has to complete after a restore.
func (b *Bridge) openStates(ctx context.Context, c *trunkline.Client, identity ...string) (_ *states, restored []string, err error) {
	sum := sha256.Sum256([]byte(strings.Join(identity, "\n")))
	s := &states{client: c, name: fmt.Sprintf("%s-%x", b.config.Name, sum[:8])}
	list, err := s.restored(ctx)
	s.kept = list.Kept
	return s, list.Topics, err
}

func (s *states) restored(ctx context.Context) (bridging.Restored, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var list bridging.Restored
	err := ask(ctx, s.client, "BRIDGE RESTORED "+s.name, nil, &list)
	return list, err
}

// hasRestored reports whether a topic was restored.
func (s *states) hasRestored(ctx context.Context) bool {
	list, err := s.restored(ctx)
	return err == nil && len(list.Topics) > 0
}

func (s *states) load(ctx context.Context, topic string) (state bridging.State, err error) {
	err = ask(ctx, s.client, "BRIDGE STATE "+topic+" "+s.name, nil, &state)
	if err != nil {
		return state, fmt.Errorf("read the bridge's state in topic %s: %w", topic, err)
	}
	return state, nil
}

// store replaces a result of load, and returns the new state.
func (s *states) store(ctx context.Context, topic string, old *bridging.State, next bridging.Flow) (state bridging.State, err error) {
	next.Name = s.name
	text, _ := json.Marshal(bridging.Change{Flow: next, TopicID: old.TopicID, Replaces: old.Producer()}) // texts and numbers: this cannot fail
	field := strings.ReplaceAll(string(text), " ", `\u0020`)
	err = ask(ctx, s.client, "BRIDGE STORE "+topic+" "+field, nil, &state)
	if err != nil {
		return state, fmt.Errorf("store the bridge's state in topic %s: %w", topic, err)
	}
	if (state.Import == nil) != (next.Import == nil) || (state.Export == nil) != (next.Export == nil) {
		return state, errReplaced(topic)
	}
	return state, nil
}

func errReplaced(topic string) error {
	return fmt.Errorf("topic %s has just been altered or replaced", topic)
}

// ask sends a request once, and parses its answer unless into is nil.
func ask(ctx context.Context, c *trunkline.Client, request string, payload []byte, into any) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	data, err := c.Command(ctx, request, payload)
	if err != nil || into == nil {
		return err
	}
	return json.Unmarshal(data, into)
}

// aliases returns the names that the bridge has in paths: that at this server, and those at earlier clusters.
func (b *Bridge) aliases(self string, clusters []string) []string {
	all := []string{self}
	for _, id := range clusters {
		all = append(all, b.config.Name+"-"+shortID(id))
	}
	return all
}
