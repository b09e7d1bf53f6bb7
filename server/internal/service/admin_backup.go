package service

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// backupAdmin makes and restores backups. Its requests do not pass Admin, so it authorises and audits them itself.
type backupAdmin struct{ *Caller }

// mayBackUp is the only check of a BACKUP request, because a backup must never lack what a rule for a topic or group hides.
func (a backupAdmin) mayBackUp() *errcode.Error { return a.Authorize(access.Backup, Cluster()) }

// mayRestore refuses a client that is no administrator, because a restore sets owners and rules.
func (a backupAdmin) mayRestore() *errcode.Error {
	switch name := a.User(); {
	case a.svc.users.Load().IsAdmin(name):
		return nil
	case name == "":
		return a.refuse(access.ErrNoLogin)
	default:
		return a.refuse(errcode.New(errcode.NotAllowed,
			fmt.Sprintf("user %s is not an administrator, and may not restore backups", name), "ask an administrator"))
	}
}

// Backup returns a part of a backup.
func (c *Client) Backup(ctx context.Context, r request.Backup) (any, *errcode.Error) {
	a := backupAdmin{&c.Caller}
	if r.Word != "CHANGES" {
		return a.backUp(ctx, r)
	}
	if err := a.mayBackUp(); err != nil {
		return nil, err
	}
	return c.changes(ctx, r.Changes)
}

func (a backupAdmin) backUp(ctx context.Context, r request.Backup) (any, *errcode.Error) {
	if err := a.mayBackUp(); err != nil {
		return nil, err
	}
	switch r.Word {
	case "GROUP":
		return a.exportGroup(ctx, r.Group)
	case "TOPICS":
		return a.exportTopics(ctx, r)
	case "CUT":
		return a.cut(ctx)
	case "RELEASE":
		return struct{}{}, a.svc.opt.Groups.Release(ctx, r.Hold)
	case "COPIES":
		return a.copies(ctx), nil
	case "LOG":
		l, err := a.broker.Backups().Log(ctx, r.TopicID, r.Partition)
		if t := a.broker.Topics().ByID(r.TopicID); t != nil && t.Set.Stream.Config.Schedules {
			a.svc.exportAuthors(&l.Schedules)
		}
		return l, err
	case "READ":
		if e := a.broker.Backups().ReadStored(ctx, r); e != nil {
			_, isInMemory := e.(*stream.Extent)
			return StoredBatches{Batches: e, InMemory: isInMemory}, nil
		}
		return a.broker.Backups().Read(ctx, r)
	case "DELETED":
		return a.deletion(ctx, r.Deleted)
	}
	list, err := a.backupList(ctx)
	a.audit("BACKUP LIST", metadataError(err))
	return list, metadataError(err)
}

// backupList reads the metadata store, because a broker's own view may lag or lack a group that it cannot serve.
func (a backupAdmin) backupList(ctx context.Context) (backup.List, error) {
	list := backup.List{Cluster: a.svc.opt.Cluster, Groups: []string{}, Users: []json.RawMessage{}}
	store, err := a.broker.Metadata(ctx)
	if err != nil {
		return list, err
	}
	groups, err := catalog.Groups(ctx, store)
	if err != nil {
		return list, err
	}
	for _, g := range groups {
		list.Groups = append(list.Groups, g.Name)
	}
	users, err := catalog.ReadUsers(ctx, store)
	if err != nil {
		return list, err
	}
	for _, stored := range users.Holders() {
		u := *stored
		u.Mirror = ""              // a restored user follows no cluster
		text, _ := json.Marshal(u) // texts and numbers: this cannot fail
		list.Users = append(list.Users, text)
	}
	return list, nil
}

// Restore carries out a step of a restore. Each may be repeated after an unknown outcome.
func (c *Client) Restore(ctx context.Context, r request.Restore) (any, *errcode.Error) {
	a := backupAdmin{&c.Caller}
	if err := a.mayRestore(); err != nil {
		return nil, err
	}
	if r.Held > 0 || r.Word == "PART" || c.held != nil {
		var err *errcode.Error
		r.Body, err = c.joinParts(r.Held, r.Body)
		if err != nil {
			return nil, err
		}
	}
	if r.Word == "PART" {
		c.held = r.Body
		return "", nil
	}
	return a.restore(ctx, r)
}

// restore carries out a step whose body is complete. mayRestore must have allowed it.
func (a backupAdmin) restore(ctx context.Context, r request.Restore) (any, *errcode.Error) {
	switch r.Word {
	case "WRITE":
		w, err := r.Batches()
		if err != nil {
			return nil, err
		}
		return "", a.broker.Restores().Write(ctx, &w)
	case "CHECK":
		return a.checkRestore(ctx, &r)
	case "BEGIN", "END":
		return a.restoreTopic(ctx, &r)
	case "GROUP":
		return a.restoreGroup(ctx, &r)
	case "USERS":
		return a.restoreUsers(ctx, &r)
	case mirroring.StepList:
		return mirrorStep(ctx, &r, a.mirroredTopics)
	case mirroring.StepTopic:
		return mirrorStep(ctx, &r, a.mirrorTopic)
	case mirroring.StepTail:
		return mirrorStep(ctx, &r, a.broker.Mirrors().Tail)
	case mirroring.StepRemove:
		return mirrorStep(ctx, &r, a.mirrorRemoval)
	case mirroring.StepGroups:
		return mirrorStep(ctx, &r, a.svc.opt.Groups.Follow)
	case mirroring.StepReport:
		return mirrorStep(ctx, &r, a.svc.mirrors.store)
	case mirroring.StepLink:
		return mirrorStep(ctx, &r, a.mirrorLink)
	case mirroring.StepReplace:
		return mirrorStep(ctx, &r, a.mirrorGroup)
	case mirroring.StepUser:
		return mirrorStep(ctx, &r, a.mirrorUser)
	}
	return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("RESTORE %q is not known", r.Word), "HELP RESTORE lists the steps")
}

// checkRestore finds what would stop a restore, before anything is changed.
func (a backupAdmin) checkRestore(ctx context.Context, r *request.Restore) (any, *errcode.Error) {
	var plan backup.RestorePlan
	if err := r.Decode(&plan); err != nil {
		return nil, err
	}
	isOpen := len(plan.Users) > 0 && a.svc.users.Load().IsEmpty()
	if isOpen && (!plan.Protects || a.broker.Levels().Check("") != nil) {
		return nil, errcode.New(errcode.NotSupported, "the backup has users and this server has none, so everybody could read the restored records",
			"first add an administrator, or upgrade trunkline and all brokers; --no-users leaves the users out")
	}
	if err := a.checkPlan(ctx, &plan); err != nil || plan.Level == 0 && !plan.Warn && !isOpen {
		return "", err
	}
	result := backup.RestoreCheck{Level: broker.Level, IsOpen: isOpen}
	for i := range plan.Topics {
		if set, _ := a.restoredSettings(&plan.Topics[i]); plan.Warn { // checkPlan has accepted the settings
			result.Warnings = append(result.Warnings, a.broker.Restores().Warnings(ctx, &plan.Topics[i], &set)...)
		}
	}
	if plan.Level > broker.LevelMin {
		return result, a.broker.Levels().Check("this backup")
	}
	return result, nil
}

func (a backupAdmin) checkPlan(ctx context.Context, plan *backup.RestorePlan) *errcode.Error {
	for i := range plan.Topics {
		set, err := a.restoredSettings(&plan.Topics[i])
		if err == nil {
			err = metadataError(a.broker.Restores().Check(ctx, &plan.Topics[i], set))
		}
		if err != nil {
			return err
		}
	}
	_, err := a.restoredUsers(plan.Users)
	return err
}

// restoredSettings returns the settings of a topic in a backup, if this server accepts them.
func (a backupAdmin) restoredSettings(t *backup.RestoreTopic) (setting.Topic, *errcode.Error) {
	if err := address.ValidTopic(t.Name); err != nil {
		return setting.Topic{}, errcode.From(err, errcode.BadName)
	}
	set, err := setting.Parse(t.Settings)
	if _, chosen := t.Settings["replicas"]; !chosen {
		set.Replicas = 0
	}
	set.Restoring = false
	fault := metadataError(err)
	if fault == nil {
		fault = cmp.Or(a.checkStored(t.Name), a.checkSubjects(&set, nil))
	}
	if fault != nil {
		return set, errcode.New(fault.Code, fmt.Sprintf("topic %s: %s", errcode.Clip(t.Name), fault.What), fault.Hint)
	}
	return set, nil
}

func (a backupAdmin) restoreTopic(ctx context.Context, r *request.Restore) (s backup.RestoreProgress, fault *errcode.Error) {
	var t backup.RestoreTopic
	fault = r.Decode(&t)
	if fault != nil {
		return s, fault
	}
	defer func() { a.auditRestore(r, t.Name, fault) }()
	set, fault := a.restoredSettings(&t)
	if fault != nil {
		return s, fault
	}
	return a.stepTopic(ctx, r.Word, &t, set)
}

// stepTopic carries out BEGIN or END with the result of restoredSettings.
func (a backupAdmin) stepTopic(ctx context.Context, word string, t *backup.RestoreTopic, set setting.Topic) (backup.RestoreProgress, *errcode.Error) {
	translateOwners(&t.Topic, a.svc.users.Load().Adopt) // without its position, an import would leave a gap
	losesSchedules := t.VoidUnknownSchedules()
	for i := range t.Logs {
		a.svc.adoptAuthors(&t.Logs[i].Schedules)
	}
	step := a.broker.Restores().Begin
	if word == "END" {
		step = a.broker.Restores().End
	}
	s, err := step(ctx, t, set)
	if losesSchedules && word == "END" {
		s.Notes = append(s.Notes, fmt.Sprintf("topic %s: its schedules are plain messages now, "+
			"because an earlier version of trunkline has made the backup; publish them again", t.Name))
	}
	return s, metadataError(err)
}

func (a backupAdmin) restoreGroup(ctx context.Context, r *request.Restore) (result backup.RestoreGroup, fault *errcode.Error) {
	var g backup.Group
	fault = r.Decode(&g)
	if fault == nil {
		fault = group.CheckName(g.Name)
	}
	if fault == nil {
		if g.Cluster != a.svc.ClusterID() {
			g.TranslateOwners(a.svc.users.Load().Adopt)
		}
		result, fault = a.svc.opt.Groups.Import(ctx, &g)
		a.auditRestore(r, g.Name, fault)
	}
	return result, fault
}

func (a backupAdmin) auditRestore(r *request.Restore, what string, fault *errcode.Error) {
	a.audit("RESTORE "+r.Word+" "+errcode.Clip(what), fault)
}

// restoredUsers parses the users of a backup, and applies the rules for a first user. Administrators with a login come
// first.
func (a backupAdmin) restoredUsers(texts []json.RawMessage) (all []*access.User, _ *errcode.Error) {
	for _, text := range texts {
		u := new(access.User)
		if json.Unmarshal(backup.UnwrapUser(text), u) != nil {
			return nil, errcode.New(errcode.BadJSON, "a user of the backup cannot be read", "restore it with a newer server, or with --no-users")
		}
		if err := access.CheckHolder(u.Name); err != nil {
			return nil, err
		}
		if u.CanAdminister() {
			all = slices.Insert(all, 0, u)
		} else {
			all = append(all, u)
		}
	}
	if len(all) == 0 {
		return nil, nil
	}
	first := all[0].Name
	if anonymous := a.svc.gate.Anonymous(); slices.ContainsFunc(all, func(u *access.User) bool { return u.Name == anonymous }) {
		first = anonymous
	}
	if err := a.checkFirstUser(a.svc.users.Load(), first); err != nil {
		return nil, errcode.New(err.Code, "the backup has users, and "+err.What, err.Hint+"; --no-users leaves the users out")
	}
	return all, checkSharedDenials(a.svc.users.Load(), all)
}

// keptHolder returns what a restore must not replace, or nil. The rules for all users are part of each user's rights, so
// they stay as they are once a user depends on them, even if there are none.
func keptHolder(users *access.Set, name string) *access.User {
	if name == access.Everybody && slices.ContainsFunc(users.Users(), func(u *access.User) bool { return !u.Admin }) {
		return &access.User{Name: name, Rules: users.SharedRules()}
	}
	return users.Holder(name)
}

// checkSharedDenials refuses to add users without the denials for all users that limit them in the backup.
func checkSharedDenials(users *access.Set, restored []*access.User) *errcode.Error {
	kept := keptHolder(users, access.Everybody)
	isAdded := func(u *access.User) bool { return !u.Admin && keptHolder(users, u.Name) == nil }
	if kept == nil || !slices.ContainsFunc(restored, isAdded) {
		return nil
	}
	for _, rule := range access.NewSet(restored...).SharedRules() {
		if rule.Deny && !slices.Contains(kept.Rules, rule) {
			return errcode.New(errcode.BadArgs, fmt.Sprintf("the backup limits all its users with the rule to %.256s, and this server lacks it", rule),
				"add that rule for the user * with trunkline acl add, or leave the users out with --no-users")
		}
	}
	return nil
}

// addUsers adds the users that do not exist, and applies them at this broker.
func (a backupAdmin) addUsers(ctx context.Context, r *request.Restore, users []json.RawMessage) (result backup.RestoreUsers, fault *errcode.Error) {
	all, fault := a.restoredUsers(users)
	if fault != nil {
		return result, fault
	}
	result.Warnings = a.svc.identityWarnings(ctx, all)
	done, fault := a.broker.Links().Admit("users cannot be restored")
	if fault != nil {
		return result, fault
	}
	defer done()
	defer func() { a.auditRestore(r, strconv.Itoa(result.Added), fault) }()
	defer a.svc.applyUsers()
	result.First = a.svc.users.Load().IsEmpty()
	if result.First {
		a.svc.applying.Lock() // the session must last until it has its answer
		defer a.svc.applying.Unlock()
	}
	for _, u := range all {
		var existing *access.User
		err := a.broker.Users().Change(ctx, u.Name, func(newest *access.Set) (*access.User, *errcode.Error) {
			if err := a.needAdmin(newest, ""); err != nil && (result.Added == 0 || !result.First) { // another client has added the first user
				return nil, err
			}
			existing = keptHolder(newest, u.Name)
			if existing != nil {
				return nil, errcode.New(errcode.UserExists, "it exists", "")
			}
			return u, nil
		})
		switch {
		case err == nil:
			result.Added++
		case existing == nil:
			return result, errcode.New(err.Code, fmt.Sprintf("user %s: %s", u.Name, err.What), err.Hint)
		case !sameUser(*existing, *u):
			result.Kept = append(result.Kept, u.Name)
		}
	}
	return result, nil
}

func sameUser(a, b access.User) bool {
	a.ID = b.ID
	a.Mirror = b.Mirror
	one, _ := json.Marshal(a) // texts and numbers: this cannot fail
	other, _ := json.Marshal(b)
	return bytes.Equal(one, other)
}

// StoredBatches is a result of BACKUP READ that can go from its file to the socket. The caller releases Batches.
type StoredBatches struct {
	Batches  handle.Extent
	InMemory bool
}
