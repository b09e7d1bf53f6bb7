package quorum

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// chooseQuorum returns a seat, of any broker, in the quorum that this broker must use. The seat is zero if there is no
// quorum yet.
func (v view) chooseQuorum(own state) (seat, error) {
	seats := []seat{own.Confirmed, own.Provisional}
	var unlisted []seat
	model := v.self // the plugin whose cluster counts
	for _, s := range v.all[1:] {
		switch {
		case !s.Seat.exists(), v.self.Cluster != "" && s.Cluster != v.self.Cluster:
			continue
		case model.Cluster == "":
			model = s
		case s.Cluster != "" && s.Cluster != model.Cluster:
			return seat{}, fmt.Errorf("the brokers at %s and %s belong to different clusters; correct cluster.voters", model.Address, s.Address)
		}
		if v.isListed(s) {
			seats = append(seats, s.Seat)
		} else {
			unlisted = append(unlisted, s.Seat)
		}
	}
	// An unlisted broker may belong to a restored copy of the cluster. It counts only if the list is evidently wrong.
	if !slices.ContainsFunc(seats, seat.exists) && len(v.unreachable()) == 0 {
		seats = append(seats, unlisted...)
	}
	// A provisional quorum may belong to a recovery that was started by mistake, which must not disturb other brokers.
	if !v.self.Recovering && slices.ContainsFunc(seats, func(s seat) bool { return s.Confirmed }) {
		seats = slices.DeleteFunc(seats, func(s seat) bool { return !s.Confirmed })
	}
	return slices.MaxFunc(seats, func(a, b seat) int { return a.Quorum.compare(b.Quorum) }), nil
}

// rival returns a plugin of this cluster that was admitted through a later quorum than the one that this broker uses.
func (v view) rival() (status, bool) {
	return v.find(func(s status) bool {
		return s.Cluster == v.self.Cluster && s.Seat.Confirmed && v.self.Target.Generation > 0 && s.Seat.Quorum.compare(v.self.Target) > 0
	})
}

// checkFounding returns why this broker must not found the first quorum of a new cluster now.
func (v view) checkFounding() error {
	missing := strings.Join(v.unreachable(), ", ")
	if used, found := v.find(func(s status) bool { return s.Cluster != "" }); found {
		return fmt.Errorf("the broker at %s belongs to a cluster whose metadata no reachable voter has; check cluster.voters, or start all brokers "+
			"with --recover-metadata if that metadata is lost or in another store; unreachable: %s", used.Address, cmp.Or(missing, "none"))
	}
	if missing != "" {
		return fmt.Errorf("a new cluster needs all of cluster.voters, and waits for %s", missing)
	}
	processes := v.listedProcesses()
	if len(slices.Compact(slices.Clone(processes))) < len(processes) {
		return errors.New("two addresses in cluster.voters lead to the same broker; correct the list, or the option advertise")
	}
	if other, found := v.find(func(s status) bool { return !slices.Equal(s.Listed, processes) }); found {
		return fmt.Errorf("the broker at %s does not reach the same voters; cluster.voters must be the same on all brokers", other.Address)
	}
	founder := v.founder()
	if other, found := v.find(func(s status) bool { return s.Contents == HasTopics && s.Process != founder.Process }); found {
		return fmt.Errorf("the server at %s has topics, but a new cluster keeps only those of one voter, which would be %s; "+
			"start only one server with topics, and list it in cluster.voters", other.Address, founder.Address)
	}
	return v.checkIsSelf(founder)
}

// checkRecovery returns why this broker must not found a quorum for a recovery now. At most lost voters may be missing.
func (v view) checkRecovery(lost int) error {
	if v.self.Cluster == "" {
		return errors.New("this data directory has not been part of a cluster; with --recover-metadata, it waits until other brokers have recovered theirs")
	}
	if missing := v.unreachable(); len(missing) > lost {
		return fmt.Errorf("the recovery waits for %d of the voters at %s; "+
			"start them with --recover-metadata, or add their IDs to --lost-brokers if their data is gone permanently",
			len(missing)-lost, strings.Join(missing, ", "))
	}
	if other, found := v.find(func(s status) bool { return s.Cluster == v.self.Cluster && !s.Recovering }); found {
		return fmt.Errorf("the recovery waits for broker %d at %s; restart it with --recover-metadata, or stop it if it is one of --lost-brokers",
			other.Broker, other.Address)
	}
	return v.checkIsSelf(v.founder())
}

// founder returns the same listed plugin of this broker's cluster on all brokers, also after their restarts.
func (v view) founder() status {
	candidates := slices.DeleteFunc(slices.Clone(v.all), func(s status) bool { return !v.isListed(s) || s.Cluster != v.self.Cluster })
	if len(candidates) == 0 {
		return status{}
	}
	return slices.MinFunc(candidates, func(a, b status) int {
		return cmp.Or(cmp.Compare(b.Contents, a.Contents), cmp.Compare(a.Broker, b.Broker),
			cmp.Compare(a.Address, b.Address), cmp.Compare(a.Process, b.Process))
	})
}

func (v view) checkIsSelf(founder status) error {
	switch founder.Process {
	case v.self.Process:
		return nil
	case "":
		return errors.New("no reachable voter has a data directory of this cluster; list this broker in cluster.voters")
	}
	return fmt.Errorf("waiting for the voter at %s, which starts the quorum", founder.Address)
}
