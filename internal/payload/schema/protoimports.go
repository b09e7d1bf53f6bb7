package schema

import (
	"fmt"
	"strings"
)

// builtinImport returns a file that registries provide without a reference, or "". It declares only the names and numbers
// that data depends on. The files in google/protobuf come with the compiler.
func builtinImport(path string) string {
	const head = `syntax = "proto3"; `
	switch path {
	case "confluent/meta.proto":
		return head + `package confluent; import "google/protobuf/descriptor.proto";` +
			declareMessage("Meta", "string doc; map<string, string> params; repeated string tags; repeated Rule rules") +
			declareMessage("Rule", "string name; string doc; string expr; string sql") + `
			extend google.protobuf.FileOptions { Meta file_meta = 1088; }
			extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
			extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
			extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
			extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }`
	case decimalPath:
		return head + "package confluent.type;" + declareMessage("Decimal", "bytes value; uint32 precision; int32 scale")
	case "confluent/types/decimal.proto":
		return head + `import public "confluent/type/decimal.proto";`
	case "confluent/type/variant.proto":
		return head + "package confluent.type;" + declareMessage("Variant", "bytes metadata; bytes value")
	}
	for name, text := range googleTypes() {
		if path == "google/type/"+name+".proto" {
			return head + "package google.type;" + text
		}
	}
	return ""
}

func googleTypes() map[string]string {
	return map[string]string{
		"calendar_period": declareEnum("CalendarPeriod", "CALENDAR_PERIOD_UNSPECIFIED DAY WEEK FORTNIGHT MONTH QUARTER HALF YEAR"),
		"dayofweek":       declareEnum("DayOfWeek", "DAY_OF_WEEK_UNSPECIFIED MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY"),
		"month": declareEnum("Month", `MONTH_UNSPECIFIED JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER
			NOVEMBER DECEMBER`),
		"date":           declareMessage("Date", "int32 year; int32 month; int32 day"),
		"decimal":        declareMessage("Decimal", "string value"),
		"expr":           declareMessage("Expr", "string expression; string title; string description; string location"),
		"fraction":       declareMessage("Fraction", "int64 numerator; int64 denominator"),
		"latlng":         declareMessage("LatLng", "double latitude; double longitude"),
		"localized_text": declareMessage("LocalizedText", "string text; string language_code"),
		"money":          declareMessage("Money", "string currency_code; int64 units; int32 nanos"),
		"quaternion":     declareMessage("Quaternion", "double x; double y; double z; double w"),
		"timeofday":      declareMessage("TimeOfDay", "int32 hours; int32 minutes; int32 seconds; int32 nanos"),
		"postal_address": declareMessage("PostalAddress", `int32 revision; string region_code; string language_code;
			string postal_code; string sorting_code; string administrative_area; string locality; string sublocality;
			repeated string address_lines; repeated string recipients; string organization`),
		"color": `import "google/protobuf/wrappers.proto";` +
			declareMessage("Color", "float red; float green; float blue; google.protobuf.FloatValue alpha"),
		"interval": `import "google/protobuf/timestamp.proto";` +
			declareMessage("Interval", "google.protobuf.Timestamp start_time; google.protobuf.Timestamp end_time"),
		"datetime": `import "google/protobuf/duration.proto"; message DateTime {
			int32 year = 1; int32 month = 2; int32 day = 3; int32 hours = 4; int32 minutes = 5; int32 seconds = 6; int32 nanos = 7;
			oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; } }` +
			declareMessage("TimeZone", "string id; string version"),
		"phone_number": "message PhoneNumber {" + declareMessage("ShortCode", "string region_code; string number") +
			"oneof kind { string e164_number = 1; ShortCode short_code = 2; } string extension = 3; }",
	}
}

func declareMessage(name, fields string) string {
	return declare("message "+name, strings.Split(fields, ";"), 1)
}
func declareEnum(name, values string) string { return declare("enum "+name, strings.Fields(values), 0) }

func declare(head string, members []string, firstNumber int) string {
	for i := range members {
		members[i] += fmt.Sprintf(" = %d;", firstNumber+i)
	}
	return head + " {" + strings.Join(members, "") + "}"
}
