package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

const (
	// listedMax is the length at which the server cuts its list of offline partitions.
	listedMax = 1000
	// electTime limits each request.
	electTime = time.Minute
	// openTime is how long elected leaders may take to open their partitions. It begins again whenever one has done so.
	openTime = 10 * time.Second
)

// elector is the part of the client that electAll needs.
type elector interface {
	ClusterInfo(context.Context) (*trunkline.Cluster, error)
	Topics(context.Context) ([]trunkline.Topic, error)
	TopicInfo(context.Context, string) (*trunkline.Topic, error)
	ElectUnclean(ctx context.Context, topic string, id trunkline.PartitionID, dryRun bool) (*trunkline.Election, error)
}

// elections is the result of cluster elect --all.
type elections struct {
	DryRun    bool                  `json:"dry_run"`
	Elections []*trunkline.Election `json:"elections"`
	Offline   []offlinePartition    `json:"offline"` // those that stay offline
}

type partitionName struct {
	Topic     string                `json:"topic"`
	Partition trunkline.PartitionID `json:"partition"`
}

type offlinePartition struct {
	partitionName
	Reason string `json:"reason"`
}

func (s *commands) electAll(ctx context.Context, c elector, dryRun bool) error {
	offline, err := listOffline(ctx, c)
	if err != nil {
		return err
	}
	result := elections{DryRun: dryRun, Elections: []*trunkline.Election{}, Offline: []offlinePartition{}}
	failures, err := s.electEach(ctx, c, offline, &result)
	if err == nil {
		offline, err = awaitLeaders(ctx, c, failures, dryRun)
	}
	result.addOffline(offline, failures, err == nil)
	if printErr := s.printElections(result); err != nil || printErr != nil || len(result.Offline) == 0 {
		return errors.Join(err, printErr)
	}
	stay := "stay"
	if dryRun {
		stay = "would stay"
	}
	what := fmt.Sprintf("partitions that %s offline: %d", stay, len(result.Offline))
	for _, p := range result.Offline {
		if failure := failures[p.partitionName]; errors.Is(failure, trunkline.ErrNotAllowed) { // it decides the exit code
			return fmt.Errorf("%s: %w", what, failure)
		}
	}
	return errors.New(what + "; remove the causes, and run the command again")
}

// electEach prints each election at once, so that an interrupted command leaves a record of the losses. It returns the
// refusals of the server, and ends at any other error, after which an election may have happened without a report.
func (s *commands) electEach(ctx context.Context, c elector, offline []offlinePartition, result *elections) (map[partitionName]error, error) {
	failures := make(map[partitionName]error)
	for _, p := range offline {
		short, cancel := context.WithTimeout(ctx, electTime)
		e, err := c.ElectUnclean(short, p.Topic, p.Partition, result.DryRun)
		cancel()
		if refusal, ok := errors.AsType[*trunkline.ServerError](err); ok && (result.DryRun || isDefinite(refusal)) {
			failures[p.partitionName] = refusal
			continue
		}
		if err != nil {
			return failures, fmt.Errorf("elect a leader for %s/%d: %w", p.Topic, p.Partition, err)
		}
		result.Elections = append(result.Elections, e)
		if s.JSON {
			continue
		}
		if _, err := fmt.Fprint(s.Out, describeElection(e)); err != nil {
			return failures, err
		}
	}
	return failures, nil
}

// isDefinite reports whether an election has certainly not happened. The metadata store may have stored one that it has
// not confirmed.
func isDefinite(refusal *trunkline.ServerError) bool {
	return !refusal.OutcomeUnknown() && refusal.Code != errcode.MetadataUnavailable
}

// awaitLeaders returns the offline partitions after the elected leaders have had the time to open theirs.
func awaitLeaders(ctx context.Context, c elector, failures map[partitionName]error, dryRun bool) ([]offlinePartition, error) {
	fewest := -1
	var end time.Time
	for {
		offline, err := listOffline(ctx, c)
		if fewest < 0 || len(offline) < fewest {
			fewest = len(offline)
			end = time.Now().Add(openTime)
		}
		isPending := slices.ContainsFunc(offline, func(p offlinePartition) bool { return failures[p.partitionName] == nil })
		if err != nil || dryRun || !isPending || time.Now().After(end) {
			return offline, err
		}
		if err := backoff.Sleep(ctx, watchPause); err != nil {
			return offline, err
		}
	}
}

// addOffline adds the partitions that stay offline. Unless the list isCurrent, it may predate the elections.
func (r *elections) addOffline(offline []offlinePartition, failures map[partitionName]error, isCurrent bool) {
	elected := make(map[partitionName]bool)
	for _, e := range r.Elections {
		elected[partitionName{e.Topic, e.Partition}] = true
	}
	for _, p := range offline {
		if err := failures[p.partitionName]; err != nil {
			p.Reason = err.Error()
		}
		if !elected[p.partitionName] || isCurrent && !r.DryRun {
			r.Offline = append(r.Offline, p)
		}
	}
}

func (s *commands) printElections(r elections) error {
	if s.JSON {
		return s.PrintJSON(r)
	}
	stays, have := "stays", "have"
	if r.DryRun {
		stays, have = "would stay", "would have"
	}
	var b strings.Builder
	for _, p := range r.Offline {
		fmt.Fprintf(&b, "%s/%d %s offline: %s\n", p.Topic, p.Partition, stays, p.Reason)
	}
	if len(r.Elections)+len(r.Offline) == 0 {
		b.WriteString("no partition is offline\n")
	} else {
		fmt.Fprintf(&b, "partitions that %s a new leader: %d\n", have, len(r.Elections))
	}
	_, err := fmt.Fprint(s.Out, b.String())
	return err
}

// listOffline returns the offline partitions. If the server has cut its list, which begins with the partitions of the
// groups, the rest comes from the topics that the user may describe.
func listOffline(ctx context.Context, c elector) (all []offlinePartition, _ error) {
	ctx, cancel := context.WithTimeout(ctx, 5*electTime)
	defer cancel()
	info, err := c.ClusterInfo(ctx)
	if err != nil {
		return nil, err
	}
	if info.MetadataError != "" {
		return nil, fmt.Errorf("no leader can be elected without the metadata store: %s", info.MetadataError)
	}
	listed := make(map[partitionName]bool)
	for _, p := range info.Offline {
		name := partitionName{p.Topic, p.Partition}
		listed[name] = true
		all = append(all, offlinePartition{name, p.Reason})
	}
	if len(all) < listedMax {
		return all, nil
	}
	topics, err := c.Topics(ctx)
	if err != nil {
		return nil, err
	}
	for _, t := range topics {
		whole, err := c.TopicInfo(ctx, t.Name)
		if errors.Is(err, trunkline.ErrNotFound) { // it was deleted meanwhile
			continue
		}
		if err != nil {
			return nil, err
		}
		for _, p := range whole.Partitions {
			if name := (partitionName{t.Name, p.Partition}); !listed[name] && (p.Error != "" || p.Leader == trunkline.NoLeader) {
				all = append(all, offlinePartition{name, string(p.Error)})
			}
		}
	}
	return all, nil
}
