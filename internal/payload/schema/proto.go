package schema

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"text/scanner"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

// These members of an object are not fields.
const (
	keyUnknown = "@unknown" // encoded fields that the schema lacks
	keyType    = "@type"    // type URL of an Any
	keyValue   = "@value"   // encoded content of an Any whose type the schema lacks
)

const rootPath = "(schema)"

type (
	messageType = protoreflect.MessageDescriptor
	fieldType   = protoreflect.FieldDescriptor
)

type protoCodec struct {
	root  protoreflect.FileDescriptor
	files protoregistry.Files
	bytes int
}

func (c *protoCodec) memory() int { return c.bytes }

// The estimated memory of a declaration with its entries in the indexes, and of the empty indexes of a message or an enum.
const (
	protoDeclarationBytes = 512
	protoScopeBytes       = 2048
)

// count adds the memory of the declarations in a descriptor, each of which stores its full name.
func (c *protoCodec) count(descriptor protoreflect.Message, nameBytes int) {
	switch descriptor.Interface().(type) {
	case *descriptorpb.DescriptorProto, *descriptorpb.EnumDescriptorProto:
		c.bytes += protoScopeBytes
	}
	if named, ok := descriptor.Interface().(interface{ GetName() string }); ok {
		nameBytes += len(named.GetName())
	}
	c.bytes += protoDeclarationBytes + nameBytes
	for field, v := range descriptor.Range {
		for i := 0; field.IsList() && field.Message() != nil && i < v.List().Len(); i++ {
			c.count(v.List().Get(i).Message(), nameBytes)
		}
	}
}

func compileProto(ctx context.Context, sources []source) (codec, error) {
	ctx, cancel := context.WithTimeout(ctx, TimeMax)
	defer cancel()
	texts := map[string]string{}
	for _, s := range sources {
		texts[s.Name] = s.Text
	}
	texts[rootPath] = sources[len(sources)-1].Text
	standard := protocompile.WithStandardImports(protocompile.CompositeResolver{})
	resolve := func(path string) (protocompile.SearchResult, error) {
		if found, err := standard.FindFileByPath(path); err == nil {
			return found, nil
		}
		text := texts[path]
		if text == "" || path == decimalPath {
			text = builtinImport(path)
		}
		if text == "" {
			return protocompile.SearchResult{}, fmt.Errorf("the import %q is not among the registered references", path)
		}
		return parseProto(path, text)
	}
	compiler := protocompile.Compiler{MaxParallelism: 1, Resolver: protocompile.ResolverFunc(resolve)}
	files, err := compiler.Compile(ctx, rootPath)
	if _, panicked := errors.AsType[protocompile.PanicError](err); panicked {
		return nil, errInternal
	}
	if ctx.Err() != nil {
		return nil, errTime
	}
	if err != nil {
		return nil, err
	}
	c := &protoCodec{}
	c.root, err = c.register(files[0])
	return c, err
}

// edition2024 finds an edition that the compiler lacks. It encodes data as edition 2023 does, and is compiled as that.
var edition2024 = regexp.MustCompile(`(?m)^[ \t]*edition\s*=\s*["']2024["']`)

// parseProto accepts the text of a file, or its descriptor in base64.
func parseProto(path, text string) (found protocompile.SearchResult, err error) {
	file := &descriptorpb.FileDescriptorProto{}
	if data, err := base64.StdEncoding.DecodeString(text); err == nil {
		if (proto.UnmarshalOptions{RecursionLimit: DepthMax}).Unmarshal(data, file) != nil {
			return found, errors.New("it is neither a .proto file nor a file descriptor in base64")
		}
		file.Name = &path
		file.SourceCodeInfo = nil
		if file.GetEdition() == descriptorpb.Edition_EDITION_2024 {
			file.Edition = descriptorpb.Edition_EDITION_2023.Enum()
		}
		addJSONNames(file.Extension, file.MessageType)
	} else {
		if err := checkProtoText(text); err != nil {
			return found, err
		}
		text = edition2024.ReplaceAllString(text, `edition = "2023"`)
		handler := reporter.NewHandler(nil)
		tree, err := parser.Parse(path, strings.NewReader(text), handler)
		if err != nil {
			return found, err
		}
		parsed, err := parser.ResultFromAST(tree, false, handler)
		if err != nil {
			return found, err
		}
		file = parsed.FileDescriptorProto()
	}
	if len(file.GetPackage())+longestName(file.ProtoReflect()) > NameBytesMax {
		return found, errNameSize
	}
	found.Proto = file
	return found, protorange.Range(file.ProtoReflect(), simplifyDeclaration)
}

// dataOptions are the options that affect the encoding or the JSON.
var dataOptions = []string{"packed", "default", "json_name", "features"}

// simplifyDeclaration accepts what registries return and the compiler would refuse: options without their imports,
// aliases in an enum without the option allow_alias, and maps that are written as messages with the option map_entry.
func simplifyDeclaration(path protopath.Values) error {
	m, ok := path.Index(-1).Value.Interface().(protoreflect.Message)
	if !ok {
		return nil
	}
	if field, ok := m.Interface().(*descriptorpb.FieldDescriptorProto); ok {
		field.Label = field.GetLabel().Enum()
	}
	if enum, ok := m.Interface().(*descriptorpb.EnumDescriptorProto); ok {
		allowAliases(enum)
	}
	options, ok := m.Interface().(interface {
		GetUninterpretedOption() []*descriptorpb.UninterpretedOption
	})
	if !ok {
		return nil
	}
	all := options.GetUninterpretedOption()
	list := m.Descriptor().Fields().ByName("uninterpreted_option")
	m.Clear(list)
	for _, o := range all {
		if len(o.Name) == 0 || o.Name[0].GetIsExtension() {
			continue
		}
		name := o.Name[0].GetNamePart()
		if message, ok := options.(*descriptorpb.MessageOptions); ok && name == "map_entry" {
			message.MapEntry = new(o.GetIdentifierValue() == "true")
		} else if slices.Contains(dataOptions, name) {
			m.Mutable(list).List().Append(protoreflect.ValueOfMessage(o.ProtoReflect()))
		}
	}
	return nil
}

func allowAliases(enum *descriptorpb.EnumDescriptorProto) {
	numbers := map[int32]bool{}
	for _, v := range enum.Value {
		numbers[v.GetNumber()] = true
	}
	if len(numbers) < len(enum.Value) {
		enum.Options = cmp.Or(enum.Options, &descriptorpb.EnumOptions{})
		enum.Options.AllowAlias = new(true)
	}
}

// addJSONNames adds the default names, which generated code leaves out of its descriptors, and the compiler requires.
func addJSONNames(fields []*descriptorpb.FieldDescriptorProto, messages []*descriptorpb.DescriptorProto) {
	for _, f := range fields {
		if f.JsonName != nil {
			continue
		}
		words := strings.Split(f.GetName(), "_")
		for i, word := range words {
			if i > 0 && word != "" {
				words[i] = strings.ToUpper(word[:1]) + word[1:]
			}
		}
		f.JsonName = new(strings.Join(words, ""))
	}
	for _, m := range messages {
		addJSONNames(slices.Concat(m.Field, m.Extension), m.NestedType)
	}
}

// checkProtoText limits the recursion of the compiler, and the names that it copies for each declaration.
func checkProtoText(text string) error {
	var s scanner.Scanner
	s.Init(strings.NewReader(text))
	s.Mode &^= scanner.ScanRawStrings
	s.Error = func(*scanner.Scanner, string) {} // the compiler reports syntax errors
	depth := 0
	for token := s.Scan(); token != scanner.EOF; token = s.Scan() {
		switch token {
		case '{', '<', '[':
			depth++
		case '}', '>', ']':
			depth--
		case scanner.Ident:
			if len(s.TokenText()) > NameBytesMax {
				return errNameSize
			}
		}
		if depth > DepthMax {
			return errDepth
		}
	}
	return nil
}

// longestName returns the length of the longest nested name that a descriptor declares.
func longestName(descriptor protoreflect.Message) (longest int) {
	for field, v := range descriptor.Range {
		for i := 0; field.IsList() && field.Message() != nil && i < v.List().Len(); i++ {
			child := v.List().Get(i).Message()
			if named, ok := child.Interface().(interface{ GetName() string }); ok {
				longest = max(longest, 1+len(named.GetName())+longestName(child))
			}
		}
	}
	return longest
}

// register converts the compiler's descriptors to those of the runtime, which are smaller and much faster.
func (c *protoCodec) register(file protoreflect.FileDescriptor) (protoreflect.FileDescriptor, error) {
	if known, err := c.files.FindFileByPath(file.Path()); err == nil {
		return known, nil
	}
	for i := range file.Imports().Len() {
		if _, err := c.register(file.Imports().Get(i).FileDescriptor); err != nil {
			return nil, err
		}
	}
	if linked, _ := protoregistry.GlobalFiles.FindFileByPath(file.Path()); linked != nil && linked.Package() == wellKnownPackage {
		return linked, c.files.RegisterFile(linked)
	}
	descriptor := protodesc.ToFileDescriptorProto(file)
	c.count(descriptor.ProtoReflect(), len(file.Package()))
	converted, err := protodesc.NewFile(descriptor, &c.files)
	if err != nil {
		return nil, err
	}
	return converted, c.files.RegisterFile(converted)
}

// messageOf returns the type that the URL of an Any names, or nil.
func (c *protoCodec) messageOf(url string) messageType {
	name := protoreflect.FullName(url[strings.LastIndex(url, "/")+1:])
	if len(name) > NameBytesMax {
		return nil
	}
	found, _ := c.files.FindDescriptorByName(name)
	if found == nil && name.Parent() == wellKnownPackage {
		found, _ = protoregistry.GlobalFiles.FindDescriptorByName(name)
	}
	m, _ := found.(messageType)
	return m
}

// decode first reads the message indexes. They are zigzag varints after their count, and a count of 0 stands for [0].
func (c *protoCodec) decode(j *job, payload []byte) (string, error) {
	prefix := avroReader{rest: payload}
	count, err := prefix.long()
	if err != nil || count < 0 {
		return "", errTruncated
	}
	var m messageType
	messages := c.root.Messages()
	for range max(count, 1) {
		var index int64
		if count > 0 {
			index, err = prefix.long()
		}
		if err != nil || index < 0 || index >= int64(messages.Len()) {
			return "", errors.New("the message indexes name no message of the schema")
		}
		m = messages.Get(int(index))
		if m.IsMapEntry() {
			// Some serializers count only the messages that the .proto file declares.
			m = declaredMessage(messages, int(index))
			if m == nil {
				return "", errors.New("the message indexes name a map instead of a message")
			}
		}
		messages = m.Messages()
	}
	r := protoReader{job: j, codec: c}
	return string(m.FullName()), r.readMessage(m, prefix.rest)
}

func declaredMessage(messages protoreflect.MessageDescriptors, index int) messageType {
	for i := range messages.Len() {
		if messages.Get(i).IsMapEntry() {
			index++
		} else if i == index {
			return messages.Get(i)
		}
	}
	return nil
}

func (c *protoCodec) encoder(_ *job, name string) (encodeFunc, string, error) {
	m, err := c.findMessage(name)
	if err != nil {
		return nil, "", err
	}
	var indexes []int
	for d := protoreflect.Descriptor(m); d.Parent() != nil; d = d.Parent() {
		indexes = append(indexes, d.Index())
	}
	if slices.Equal(indexes, []int{0}) {
		indexes = nil
	}
	prefix := binary.AppendVarint(nil, int64(len(indexes)))
	for _, index := range slices.Backward(indexes) {
		prefix = binary.AppendVarint(prefix, int64(index))
	}
	return func(j *job, v value) error {
		j.write(prefix)
		return protoWriter{j, c}.encodeMessage(m, v)
	}, string(m.FullName()), nil
}

// findMessage accepts a full name, a name within the package, or the end of only one full name.
func (c *protoCodec) findMessage(name string) (messageType, error) {
	name = strings.TrimPrefix(name, ".")
	var names []string
	var matches []messageType
	for _, m := range appendMessages(nil, c.root.Messages()) {
		full := string(m.FullName())
		if name == "" || full == name || full == string(c.root.Package())+"."+name {
			return m, nil
		}
		if strings.HasSuffix(full, "."+name) {
			matches = append(matches, m)
		}
		names = append(names, full)
	}
	switch {
	case len(names) == 0:
		return nil, errors.New("the schema declares no message")
	case len(matches) != 1:
		return nil, fmt.Errorf("%q does not identify a message; use %s", brief(name), oneOf(names))
	}
	return matches[0], nil
}

func appendMessages(all []messageType, messages protoreflect.MessageDescriptors) []messageType {
	for i := range messages.Len() {
		if m := messages.Get(i); !m.IsMapEntry() {
			all = appendMessages(append(all, m), m.Messages())
		}
	}
	return all
}

func wireTypeOf(f fieldType) protowire.Type {
	switch f.Kind() {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	case protoreflect.GroupKind:
		return protowire.StartGroupType
	default:
		return protowire.VarintType
	}
}
