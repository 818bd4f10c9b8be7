//! Tests as text files, which contain inputs and expected outputs. `UPDATE=1` writes the actual
//! outputs to the files.

pub(crate) use testkit::scenario::{check, files};

/// Returns the inputs of a file. Cases are separated by `====`, and the input from the output by
/// `----`.
pub(crate) fn inputs(text: &str) -> Vec<String> {
    let input = |case: &str| case.split("----\n").next().unwrap_or(case).to_owned();
    text.split("====\n").map(input).collect()
}

/// Returns the text of a file with these inputs and outputs.
pub(crate) fn print(inputs: &[String], outputs: &[String]) -> String {
    let cases = inputs.iter().zip(outputs);
    let case = |(input, output): (&String, &String)| {
        format!("{}\n----\n{}\n", input.trim_end(), output.trim_end())
    };
    cases.map(case).collect::<Vec<_>>().join("====\n")
}
