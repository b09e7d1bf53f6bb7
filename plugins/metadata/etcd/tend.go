package etcd

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

const (
	// examineEvery is the pause between two examinations of the server in use, and surveyEvery that for the others.
	examineEvery = 2 * time.Second
	surveyEvery  = time.Minute
	// quotaDefault is the default of etcd's --quota-backend-bytes. From quotaPercent on, the store warns.
	quotaDefault = 2 << 30
	quotaPercent = 80
	// metricsBytesMax limits how much of etcd's metrics is read.
	metricsBytesMax = 8 << 20
	// samplesPerAge is the number of revisions that are noted within Options.CompactAfter.
	samplesPerAge = 6
)

const makeRoom = "run etcdctl compact and etcdctl defrag, or raise etcd's --quota-backend-bytes"

var errFull = errors.New("it has reached its quota; " + makeRoom + ", then run etcdctl alarm disarm")

const repair = "replace the member that etcdctl alarm list names, then run etcdctl alarm disarm"

var errCorrupt = errors.New("it has the alarm CORRUPT; " + repair)

// status is what an examination has found at one server.
type status struct {
	member       *member // through which it was read
	version      string
	bytes, quota int64
	full         bool // etcd has raised its alarm NOSPACE
	corrupt      bool // the same for CORRUPT
	open         bool // see member.isOpen
}

// tend compacts etcd's history and keeps the warnings up to date, until the store is closed.
func (s *Store) tend() {
	found := make(map[string]status) // by address
	var surveyed, compacted time.Time
	var unexamined, uncompacted error
	publish := func() {
		var all metadata.Warnings
		copy(all[:], warnings(found, unexamined, uncompacted))
		s.warnings.Store(&all)
	}
	for pause := time.Duration(0); sleep(s.life, pause); pause = untilTick(examineEvery) {
		var current string
		unexamined = s.link.do(s.life, func(ctx context.Context, m *member) error {
			current = m.address
			return m.examine(ctx, found)
		})
		if publish(); errors.Is(unexamined, metadata.ErrUnavailable) {
			continue
		}
		if s.opt.CompactAfter > 0 && time.Since(compacted) > s.opt.CompactAfter/samplesPerAge/2 {
			compacted, uncompacted = time.Now(), s.compact(s.life, time.Now())
		}
		if time.Since(surveyed) > surveyEvery {
			surveyed = time.Now()
			s.survey(found, current)
		}
		publish()
	}
}

// survey examines the servers that are not in use. Each of them may become the leader, or reach its quota first.
func (s *Store) survey(found map[string]status, current string) {
	for _, address := range s.opt.Servers {
		if address == current {
			st := found[address]
			st.member = nil // the next examination reads the quota again, which may have failed
			found[address] = st
			continue
		}
		delete(found, address)
		ctx, cancel := context.WithTimeout(s.life, searchTime)
		if m, err := s.opt.dial(ctx, address); err == nil { // the cluster works without a server that is down
			_ = m.examine(m.context(ctx), found)
			m.close()
		}
		cancel()
	}
}

// examine stores the status of the server in found.
func (m *member) examine(ctx context.Context, found map[string]status) error {
	resp, err := pb.NewMaintenanceClient(m.conn).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return err
	}
	now := status{member: m, version: resp.Version, bytes: resp.DbSize, quota: resp.DbSizeQuota, open: m.isOpen}
	alarms := strings.Join(resp.Errors, " ")
	now.full = strings.Contains(alarms, pb.AlarmType_NOSPACE.String())
	now.corrupt = strings.Contains(alarms, pb.AlarmType_CORRUPT.String())
	switch before := found[m.address]; {
	case now.quota != 0:
	case before.member == m: // only a restart changes it
		now.quota = before.quota
	default:
		now.quota = m.readQuota(ctx)
	}
	for address, other := range found { // an alarm is that of all servers
		other.full, other.corrupt = now.full, now.corrupt
		found[address] = other
	}
	found[m.address] = now
	return nil
}

// readQuota returns the quota of an etcd before 3.6, which only its metrics show. Without them it returns the default.
func (m *member) readQuota(ctx context.Context) int64 {
	url := "http://" + m.address + "/metrics"
	if m.tls != nil {
		url = "https://" + m.address + "/metrics"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return quotaDefault
	}
	resp, err := (&http.Transport{TLSClientConfig: m.tls, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return quotaDefault
	}
	defer func() { _ = resp.Body.Close() }() // only read
	for lines := bufio.NewScanner(io.LimitReader(resp.Body, metricsBytesMax)); lines.Scan(); {
		if text, ok := strings.CutPrefix(lines.Text(), "etcd_server_quota_backend_bytes "); ok {
			if quota, err := strconv.ParseFloat(text, 64); err == nil && quota != 0 {
				return int64(quota)
			}
		}
	}
	return quotaDefault
}

// warnings describes what needs an operator. The texts have no changing numbers, so that all brokers report the same.
func warnings(found map[string]status, unexamined, uncompacted error) (all []metadata.Warning) {
	add := func(fix, what string, args ...any) {
		if w := (metadata.Warning{What: fmt.Sprintf(what, args...), Fix: fix}); !slices.Contains(all, w) {
			all = append(all, w)
		}
	}
	for _, address := range slices.Sorted(maps.Keys(found)) {
		st := found[address]
		if st.corrupt {
			all = slices.Compact(slices.Insert(all, 0, metadata.Warning{Fix: repair, ReadOnly: true,
				What: "etcd has found damaged data (alarm CORRUPT), so topics cannot be changed, leaders are not replaced, and brokers cannot start"}))
		} else if st.full {
			all = slices.Compact(slices.Insert(all, 0,
				metadata.Warning{Fix: makeRoom + ", then run etcdctl alarm disarm; see docs/guides/etcd.md", ReadOnly: true,
					What: "etcd has reached its quota (alarm NOSPACE), so topics cannot be changed, leaders are not replaced, and brokers cannot start"}))
		} else if st.quota > 0 && st.bytes >= st.quota/100*quotaPercent {
			add(makeRoom+"; see docs/guides/etcd.md", "etcd's database has more than %d%% of its quota of %d MiB, at which it refuses changes",
				quotaPercent, st.quota>>20)
		}
		if st.open {
			add("run etcdctl auth enable; see docs/reference/security.md",
				"etcd ignores etcd.user, because its authentication is off; its other clients can change the metadata")
		}
		if revokesRenewedLeases(st.version) {
			add("upgrade etcd to 3.4.31, 3.5.13 or later",
				"etcd %s can end the sessions of running brokers after its leader has stalled (etcd issue 15247)", st.version)
		}
	}
	if errors.Is(unexamined, ErrDenied) {
		add("give etcd.user the role root, or watch etcd's own metrics", "etcd does not show its size and version to this user")
	}
	if errors.Is(uncompacted, ErrDenied) {
		add("give etcd.user the role root; or start etcd with --auto-compaction-retention, and set etcd.compact_after to off",
			"etcd does not let this user compact its history, so its database grows")
	}
	return all
}

// revokesRenewedLeases reports whether a version has etcd's issue 15247.
func revokesRenewedLeases(version string) bool {
	var minor, patch int
	_, err := fmt.Sscanf(version, "3.%d.%d", &minor, &patch)
	return err == nil && (minor < 4 || minor == 4 && patch < 31 || minor == 5 && patch < 13)
}

// sample is a revision that etcd had at a time.
type sample struct {
	Time     time.Time `json:"time"`
	Revision int64     `json:"revision"`
}

// compact drops the history before the newest sample that is old enough, and adds a sample. The samples are in etcd, so
// that restarts do not postpone a compaction. If two brokers do this at once, only a sample is lost.
func (s *Store) compact(ctx context.Context, now time.Time) error {
	key := s.opt.Prefix + "/compaction"
	resp, err := s.read(ctx, key)
	if err != nil {
		return err
	}
	var samples []sample
	if len(resp.Kvs) > 0 && json.Unmarshal(resp.Kvs[0].Value, &samples) != nil {
		samples = nil // the next ones replace them
	}
	if n := len(samples); n > 0 && now.Sub(samples[n-1].Time).Abs() < s.opt.CompactAfter/samplesPerAge {
		return nil
	}
	for i, old := range slices.Backward(samples) {
		if now.Sub(old.Time) < s.opt.CompactAfter {
			continue
		}
		err := s.link.do(ctx, func(ctx context.Context, m *member) error {
			_, err := m.kv.Compact(ctx, old.Revision)
			return err
		})
		if err != nil && !errors.Is(err, metadata.ErrCompacted) { // otherwise another program was first
			return err
		}
		samples = samples[i+1:]
		break
	}
	text, _ := json.Marshal(append(samples, sample{now, resp.Header.GetRevision()})) // times and numbers: this cannot fail
	return s.link.do(ctx, func(ctx context.Context, m *member) error {
		_, err := m.kv.Put(ctx, key, string(text))
		return err
	})
}
