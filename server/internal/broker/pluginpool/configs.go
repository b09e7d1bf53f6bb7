package pluginpool

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// AnyConfig takes the place of a digest, and selects the configuration that a new topic gets.
const AnyConfig = "*"

// ConfigOf returns the digest that selects the configuration of a topic with a reference, which may be zero.
func ConfigOf(reference catalog.Digests) string {
	if reference == (catalog.Digests{}) {
		return AnyConfig
	}
	return reference.Config
}

// configuration is the configuration with which all processes of a Partitioner start.
type configuration struct {
	text    []byte
	digests []string // the present digest, followed by those from earlier cluster secrets
}

// partitioners has the running partitioners. Pool.mu guards it.
type partitioners struct {
	all    []*Partitioner
	listed map[string]*Partitioner // for each name, the one that operators see and whose configuration new topics get
	slots  int                     // the last launch.Spec.Slot
}

// findLocked returns the running partitioner with a configuration, or nil.
func (ps *partitioners) findLocked(id ConfigID) *Partitioner {
	one := ps.listed[id.Partitioner]
	if one == nil || id.Digest == AnyConfig || one.HasConfig(id.Digest) {
		return one
	}
	for _, other := range ps.all {
		if other.name == id.Partitioner && other.HasConfig(id.Digest) {
			return other
		}
	}
	return nil
}

// find is findLocked for a caller that is about to use the result.
func (p *Pool) find(id ConfigID) *Partitioner {
	p.mu.Lock()
	defer p.mu.Unlock()
	one := p.partitioners.findLocked(id)
	if one != nil {
		one.neededAt = time.Now()
	}
	return one
}

// Partitioner returns a partitioner with a configuration, and starts it if needed. It does not wait for the start. If the
// broker lacks that configuration, the partitioner has another one.
func (p *Pool) Partitioner(id ConfigID) (*Partitioner, *errcode.Error) {
	if one := p.find(id); one != nil {
		return one, nil
	}
	if err := p.known(KindPartitioner, "partitioner", id.Partitioner); err != nil {
		return nil, err
	}
	text, ok := p.configText(id)
	if !ok {
		p.lookFor(id)
		text, ok = p.configText(id)
	}
	if !ok {
		return p.Partitioner(ConfigID{id.Partitioner, AnyConfig})
	}
	one, _ := p.startPartitioner(id.Partitioner, text)
	return one, nil
}

// configText returns a configuration from the data directory or from the broker's file.
func (p *Pool) configText(id ConfigID) (text []byte, ok bool) {
	for _, one := range p.accepted.of(id.Partitioner) {
		if id.Digest == AnyConfig || id.Digest == one.Digest || id.Digest == p.Digest(one.Config) {
			return one.Config, true
		}
	}
	if id.Digest == "" {
		return nil, true
	}
	inFile, _ := p.thirdParty.get(KindPartitioner, id.Partitioner)
	return inFile.Config, id.Digest == AnyConfig || id.Digest == p.Digest(inFile.Config)
}

// lookEvery limits how often the broker's file is read for a configuration that is missing.
const lookEvery = time.Second

// lookFor rereads the broker's file if it now has a configuration that a topic names. The broker may have been unreachable
// when the topic accepted it.
func (p *Pool) lookFor(id ConfigID) {
	p.looking.Lock()
	defer p.looking.Unlock()
	if p.thirdParty.read == nil || time.Since(p.lookedAt[id.Partitioner]) < lookEvery {
		return
	}
	p.lookedAt[id.Partitioner] = time.Now()
	now, err := p.thirdParty.read()
	if err == nil && p.Digest(now.Named[KindPartitioner][id.Partitioner].Config) == id.Digest {
		_ = p.reread() // a reload reports its errors
	}
}

// startPartitioner starts a partitioner with a configuration, unless it runs.
func (p *Pool) startPartitioner(name string, text []byte) (one *Partitioner, isNew bool) {
	config := configuration{text, []string{p.Digest(text)}}
	for _, former := range p.accepted.of(name) {
		if isSameConfig(former.Config, text) {
			config.digests = append(config.digests, former.Digest)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	one = p.partitioners.findLocked(ConfigID{name, config.digests[0]})
	isNew = one == nil
	if isNew {
		one = p.newPartitionerLocked(name, config)
		p.spawn(one.runUntilStopped)
	}
	one.neededAt = time.Now()
	return one, isNew
}

// Prepare starts a partitioner with the configuration in the broker's file, which must have a digest, so that topics can
// move to it.
func (p *Pool) Prepare(id ConfigID) *errcode.Error {
	if fault := p.reread(); fault != nil {
		return fault
	}
	if fault := p.known(KindPartitioner, "partitioner", id.Partitioner); fault != nil {
		return fault
	}
	inFile, _ := p.thirdParty.get(KindPartitioner, id.Partitioner)
	if p.Digest(inFile.Config) != id.Digest {
		return errcode.New(errcode.BadSetting, "its file has another configuration", "")
	}
	p.startPartitioner(id.Partitioner, inFile.Config)
	return nil
}

// reloadPartitioner implements Reload.
func (p *Pool) reloadPartitioner(ctx context.Context, name string, adopt func(*Partitioner) error) error {
	inFile, _ := p.thirdParty.get(KindPartitioner, name)
	one, isNew := p.startPartitioner(name, inFile.Config)
	one.reloading.Add(1)
	defer one.reloading.Add(-1)
	err := one.replace(ctx, isNew)
	if err == nil {
		err = adopt(one)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	one.isRefused = err != nil && (isNew || one.isRefused)
	if err != nil {
		one.neededAt = time.Time{} // Use stops it, unless it is listed or a topic needs it
		return err
	}
	p.listLocked(one)
	return nil
}

func (p *Pool) listLocked(one *Partitioner) {
	p.partitioners.listed[one.name] = one
	p.thirdParty.show(pluginID{KindPartitioner, one.name}, &one.process)
}

// unusedTime is how long a partitioner outlives its last use. A topic that is being created or changed may need it, and so
// may the publishes that began before a change.
const unusedTime = 10 * time.Second

// Use takes the configurations that the served topics name. It stores them, lists one of them for each partitioner, and stops
// the partitioners that are no longer needed.
func (p *Pool) Use(ids []ConfigID) {
	used := make(map[*Partitioner]bool)
	for _, id := range ids {
		if one := p.find(id); one != nil {
			used[one] = true
			one.Keep(id.Digest)
		}
	}
	for _, one := range p.dropUnused(used) {
		close(one.stopped)
		if !used[one] {
			p.accepted.remove(func(a accepted) bool { return a.Partitioner == one.name && one.HasConfig(a.Digest) })
		}
	}
}

// dropUnused returns the partitioners that the pool no longer hands out.
func (p *Pool) dropUnused(used map[*Partitioner]bool) (dropped []*Partitioner) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ps := &p.partitioners
	for _, one := range ps.all {
		if used[one] && !used[ps.listed[one.name]] {
			p.listLocked(one)
		}
	}
	ps.all = slices.DeleteFunc(ps.all, func(one *Partitioner) bool {
		isNeeded := used[one] || one.reloading.Load() > 0 || time.Since(one.neededAt) < unusedTime
		_, isKnown := p.thirdParty.get(KindPartitioner, one.name)
		isWithdrawn := one.isRefused && !isKnown // its first installation was undone
		if !isWithdrawn && (isNeeded || ps.listed[one.name] == one) {
			return false
		}
		if ps.listed[one.name] == one {
			delete(ps.listed, one.name)
		}
		dropped = append(dropped, one)
		return true
	})
	return dropped
}

// Retain deletes the stored configurations that no topic of the catalog names.
func (p *Pool) Retain(topics []catalog.Topic) {
	named := make(map[ConfigID]bool)
	for i := range topics {
		named[ConfigID{topics[i].Plan.By(), topics[i].Reference.Config}] = true
	}
	p.accepted.remove(func(a accepted) bool {
		return !named[a.ConfigID] && !named[ConfigID{a.Partitioner, p.Digest(a.Config)}]
	})
}

// HasConfig reports whether the partitioner runs with the configuration that has a digest.
func (p *Partitioner) HasConfig(digest string) bool { return slices.Contains(p.config.digests, digest) }

// Config returns the digest of the partitioner's configuration.
func (p *Partitioner) Config() string { return p.config.digests[0] }

// Keep stores the partitioner's configuration in the data directory, if it has the digest that a topic names.
func (p *Partitioner) Keep(digest string) {
	if p.HasConfig(digest) {
		p.pool.accepted.add(accepted{ConfigID{p.name, digest}, p.config.text})
	}
}
