package sql

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Statements contains the SQL statements that relays execute. Each field is the text of the file with its name: ClaimFresh is
// statement/claim_fresh.sql. The comment at the top of each file describes the parameters, in the order of the arguments, and the columns
// of the result.
type Statements struct {
	ClaimFresh       string
	ClaimNotified    string
	ClaimDue         string
	ClaimOne         string
	FindClaimable    string
	FindExpired      string
	ExpireLeases     string
	RenewLeases      string
	Mark             string
	MarkPublished    string
	DeletePublished  string
	MarkBeforeDelete string
	FindUnmarked     string
	FindLocked       string
	RetryWaiting     string
	Release          string
	FindReleasable   string
	Prune            string
	FindPrunable     string
	PruneRows        string
	Gauges           string
	SaveReport       string
}

// ForSchema returns the Statements for a process that is not a relay, such as `outbox-relay prune`.
func ForSchema(schema string) (*Statements, error) { return load[Statements](templateData(schema)) }

// ForRelay returns the Statements for a relay. continueAfterDead is its setting --after-dead: if it is true, events are published although
// an earlier one with the same ordering key is DEAD; if it is false, they wait.
func ForRelay(schema string, continueAfterDead bool) (*Statements, error) {
	data := templateData(schema)
	data["continue_after_dead"] = strconv.FormatBool(continueAfterDead)
	return load[Statements](data)
}

// OperatorStatements contains the SQL statements with which people inspect and change events, through the commands and the HTTP API.
type OperatorStatements struct {
	ListEvents         string
	ListUnpublished    string
	ListHeld           string
	HasNonV7Ids        string
	Preview            string
	CountFollowing     string
	RedeliveryWarnings string
	ShowEvent          string
	ShowWaiting        string
	FindRefusal        string
	Redeliver          string
	Discard            string
	CountPrunable      string
	CountFailures      string
	ListAudit          string
	Status             string
	Counts             string
	Relays             string
}

// ForOperators returns the OperatorStatements for a schema.
func ForOperators(schema string) (*OperatorStatements, error) {
	return load[OperatorStatements](templateData(schema))
}

// DoctorStatements contains the SQL statements with which `outbox-relay doctor` looks for problems.
type DoctorStatements struct {
	Setup            string
	DoctorServer     string
	DoctorTable      string
	DoctorPrivileges string
	DoctorFunctions  string
	DoctorTrigger    string
	DoctorIndexes    string
	DoctorHolders    string
}

// ForDoctor returns the DoctorStatements for a schema.
func ForDoctor(schema string) (*DoctorStatements, error) {
	return load[DoctorStatements](templateData(schema))
}

// load returns a struct of type T, whose fields are all strings. It reads each field from the SQL file with its name: ClaimFresh from
// claim_fresh.sql. The files are templates, and data contains the values to insert.
func load[T any](data map[string]any) (*T, error) {
	var statements T
	fields := reflect.ValueOf(&statements).Elem()
	for i := range fields.NumField() {
		name := "statement/" + snakeCase(fields.Type().Field(i).Name) + ".sql"
		text, err := files.ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("reading embedded SQL: %w", err)
		}
		rendered, err := render(name, string(text), data)
		if err != nil {
			return nil, err
		}
		fields.Field(i).SetString(numberParameters(rendered))
	}
	return &statements, nil
}

var parameter = regexp.MustCompile(`@[a-z_]+`)

// numberParameters replaces the named parameters of a statement, such as @max_events, by $1, $2 and so on, in the order in which they first
// occur. They first occur in the comment at the top of the SQL file, so the arguments must be in the order of that comment.
func numberParameters(statement string) string {
	var names []string
	return parameter.ReplaceAllStringFunc(statement, func(name string) string {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
		return "$" + strconv.Itoa(slices.Index(names, name)+1)
	})
}

// snakeCase turns ClaimFresh into claim_fresh.
func snakeCase(name string) string {
	var b strings.Builder
	for i, r := range name {
		if i > 0 && unicode.IsUpper(r) {
			b.WriteByte('_')
		}
		b.WriteRune(unicode.ToLower(r))
	}
	return b.String()
}
