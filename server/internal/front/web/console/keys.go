package console

import (
	"cmp"
	"encoding/base64"
	"net/url"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// draft is a value in a form. A browser replaces all line ends of a text area by CR LF, and cannot show binary data, so
// the format determines the bytes.
type draft struct {
	Format string // "lf", "crlf" or "base64"
	Text   string
}

// draftOf chooses a format in which an unedited value keeps its bytes.
func draftOf(value []byte) draft {
	text := string(value)
	_, isText := beginningOf(value, len(value))
	switch {
	case isText && !strings.Contains(text, "\r"):
		return draft{"lf", text}
	case isText && !strings.ContainsAny(strings.ReplaceAll(text, "\r\n", ""), "\r\n"):
		return draft{"crlf", text}
	}
	return draft{"base64", base64.StdEncoding.EncodeToString(value)}
}

func (d draft) value() ([]byte, *errcode.Error) {
	switch d.Format {
	case "crlf":
		return []byte(d.Text), nil
	case "base64":
		value, err := base64.StdEncoding.DecodeString(strings.TrimSpace(d.Text))
		if err != nil {
			return nil, errcode.New(errcode.BadArgs, "the value has "+err.Error(), "correct it, or choose a text format")
		}
		return value, nil
	}
	return []byte(strings.ReplaceAll(d.Text, "\r\n", "\n")), nil
}

// ofKey returns a page that changes the key in the URL. The change expects the revision that the form has shown.
func ofKey(page func(*visit, natsbucket.Change) *errcode.Error) handler {
	return func(v *visit) *errcode.Error {
		b := natsbucket.Keys(v.r.PathValue("name"))
		change := natsbucket.Change{Bucket: b.Name, Key: v.r.Form.Get("key")}
		subject, badKey := change.Subject()
		revision, badRevision := request.ParseOptionalNumber("revision", v.r.PostForm.Get("revision"))
		if err := cmp.Or(badKey, badRevision); err != nil {
			return err
		}
		if err := cmp.Or(v.client.Authorize(service.Consume, service.Topic(b.Topic)), v.client.Authorize(service.Produce, service.Topic(subject))); err != nil {
			return err
		}
		topic, err := ask(v, request.TopicInfo{Name: b.Topic})
		if err != nil {
			return err
		}
		if form := v.r.PostForm; form.Has("id") && form.Get("id") != topic.ID { // a new bucket reuses the revisions
			return errcode.New(errcode.ExpectationFailed, "another bucket has this name now", "nothing was changed; open the key again")
		}
		change.Expected = new(uint64(revision))
		v.set(data{"ID": topic.ID, "Bucket": b, "Key": change.Key, "Revision": revision})
		return page(v, change)
	}
}

func (v *visit) addKey() *errcode.Error {
	b := natsbucket.Keys(v.r.PathValue("name"))
	err := v.authorizeSome(service.Produce, natsbucket.SubjectPrefix(b)+">")
	if err == nil {
		_, err = ask(v, request.ListKeys{BucketPage: request.BucketPage{Bucket: b.Name, Limit: 1}}) // the bucket must exist
	}
	if err != nil {
		return err
	}
	v.set(data{"Bucket": b, "Draft": v.draft()})
	if !v.isPost() {
		return v.show(nil)
	}
	change := natsbucket.Change{Bucket: b.Name, Key: strings.TrimSpace(v.r.PostForm.Get("key"))}
	revision, err := v.unusedRevision(change)
	if err != nil {
		return v.show(data{"Err": err})
	}
	change.Expected = &revision
	return v.putKey(change)
}

// unusedRevision returns the revision that has deleted a key, or 0 for a new key. It refuses a key that has a value.
func (v *visit) unusedRevision(c natsbucket.Change) (uint64, *errcode.Error) {
	history, err := ask(v, request.KeyHistory{Bucket: c.Bucket, Key: c.Key})
	switch {
	case err != nil && err.Code == errcode.UnknownKey:
		return 0, nil
	case err != nil:
		return 0, err
	}
	newest := history.Entries[len(history.Entries)-1]
	if newest.Operation == answer.OperationPut {
		return 0, errcode.New(errcode.ExpectationFailed, "the key "+errcode.Clip(c.Key)+" exists already", "choose another name, or edit that key")
	}
	return newest.Revision, nil
}

// editKey keeps the TTL of the revision that it replaces. After a conflict, the form keeps the user's value and shows the
// current one, so that a second confirmation is about that value.
func (v *visit) editKey(change natsbucket.Change) *errcode.Error {
	current, err := ask(v, request.GetKey{Bucket: change.Bucket, Key: change.Key})
	if !v.isPost() && err != nil {
		return err
	}
	v.set(data{"TTL": current.TTL})
	if !v.isPost() {
		return v.show(data{"Draft": draftOf(current.Value()), "Revision": current.Revision})
	}
	v.set(data{"Draft": v.draft()})
	switch {
	case err != nil && err.Code != errcode.UnknownKey:
		return v.show(data{"Err": err})
	case err != nil:
		revision, err := v.unusedRevision(change)
		if err != nil {
			return v.show(data{"Err": err})
		}
		v.set(data{"Revision": revision, "IsGone": true})
	case current.Revision != *change.Expected:
		v.set(data{"Revision": current.Revision, "Current": current})
	}
	change.TTL = current.TTL
	return v.putKey(change)
}

func (v *visit) draft() draft { return draft{v.r.PostForm.Get("format"), v.r.PostForm.Get("value")} }

func (v *visit) putKey(change natsbucket.Change) (err *errcode.Error) {
	change.Value, err = v.draft().value()
	if err == nil {
		_, err = v.gate.Records.ChangeKey(v.r.Context(), v.client, change)
	}
	return v.finish(err, "/buckets/"+url.PathEscape(change.Bucket)+"/key?done=put&key="+url.QueryEscape(change.Key))
}

// deleteKey shows the current value again after a refusal, so that a second confirmation is about that value.
func (v *visit) deleteKey(change natsbucket.Change) *errcode.Error {
	b := natsbucket.Keys(change.Bucket)
	var failure *errcode.Error
	if v.isPost() {
		change.IsDelete = true
		_, failure = v.gate.Records.ChangeKey(v.r.Context(), v.client, change)
		if failure == nil {
			return v.finish(nil, bucketPath(b)+"?done=delete-key")
		}
	}
	current, err := ask(v, request.GetKey{Bucket: b.Name, Key: change.Key})
	if err != nil {
		return cmp.Or(failure, err)
	}
	return v.show(data{"Current": current, "HasHistory": v.client.SettingsOf(b.Topic).Stream.Config.PerSubject > 1, "Err": failure})
}
